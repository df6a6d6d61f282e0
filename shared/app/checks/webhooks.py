"""Finds a webhook that would accept anyone's events, or take one sender's events for another's.

A route parameter can name the sender, but it can also be a secret that changes. So it is no part of a key or of a
version counter unless the app names it.
"""

from collections.abc import Iterable, Iterator

import azure.functions as func

from ...idempotency import Versions
from ..declarations.declarations import ConsumerDeclaration, Trigger
from ..declarations.declared_options import parts_of
from .version_counters import has_function, stating_intent


def ignored_parameters(declaration: ConsumerDeclaration) -> Iterator[str]:
    """Describe how the events or the versions of two senders would collide, although their URLs differ."""
    if declaration.trigger is not Trigger.WEBHOOK:
        return

    # Without `identity=`, each event has a source of its own.
    identity = declaration.options.identity
    if identity and (names := _left_out(declaration.route_values, identity, declaration)):
        yield (
            f"The handler takes {' and '.join(names)} from the route, but events with one id would count as copies "
            f"even if their URLs differ. Pass `identity={(*names, *parts_of(identity))!r}`, which changes the keys. If "
            "the webhook is deployed and its ids are unique across all senders, read work.delivery.properties instead, "
            "which keeps them."
        )

    versions = declaration.options.versions
    if isinstance(versions, Versions) and (
        names := _left_out(declaration.route_parameters, versions.entity, declaration)
    ):
        yield (
            f"Entities with one id share a version counter even if their URLs differ in {' or '.join(names)}, so one "
            f"sender's events can be dropped as stale. Pass `entity={(*names, *parts_of(versions.entity))!r}`, which "
            "starts new counters. If the ids are unique across all senders, or the parameter is a secret, "
            f"{stating_intent(declaration)}. Accept that change if `topology` asks."
        )


def _left_out(parameters: Iterable[str], option: object, declaration: ConsumerDeclaration) -> list[str]:
    """Return the parameters that neither an option nor `partition=` reads. A function in either may read them all."""
    parts = [*parts_of(option), *parts_of(declaration.options.partition)]
    return [] if has_function(parts) else [name for name in parameters if name not in parts]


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
