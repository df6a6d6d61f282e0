"""Finds a webhook that would accept anyone's events."""

from collections.abc import Iterable, Iterator

import azure.functions as func

from ..declarations import ConsumerDeclaration, Trigger


def unverified_webhooks(app: object, consumers: Iterable[ConsumerDeclaration]) -> Iterator[str]:
    """A blueprint has no level of its own, so only its app shows an anonymous default."""
    default_level = getattr(app, "auth_level", None)

    for consumer in consumers:
        if consumer.trigger is not Trigger.WEBHOOK or consumer.options.verify is not None:
            continue
        level = consumer.options.auth_level or default_level
        if str(getattr(level, "value", level)).lower() == func.AuthLevel.ANONYMOUS.value:
            yield (
                f"{consumer.function_name}: The webhook is anonymous and has no verify=, so it accepts anyone's "
                "events. Pass verify= to check the sender's signature, or auth_level=func.AuthLevel.FUNCTION. If the "
                "sender is authenticated elsewhere, pass verify=lambda request: True."
            )
