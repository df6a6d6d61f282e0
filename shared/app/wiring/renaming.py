"""Implements `renamed_from=`: messages from a renamed queue, topic, hub or route keep the keys of its earlier name."""

import re
from collections.abc import Callable, Collection, Iterator
from dataclasses import replace

from ...idempotency import Delivery, DestinationKind
from ..declarations.declarations import ROUTE_PARAMETER, ConsumerDeclaration, Trigger


def renaming(declaration: ConsumerDeclaration) -> Callable[[Delivery], Delivery] | None:
    """Return a function that converts a delivery to the one that the earlier source would have produced."""
    new = declaration.source
    old = declaration.key_source
    if new == old:
        return None

    if declaration.trigger is Trigger.HTTP:
        return _renaming_route(declaration)
    if declaration.trigger is Trigger.WEBHOOK:
        new = f"http/{new}"
        old = f"http/{old}"

    # A CloudEvent names its own source, and a keyless event is numbered by its own hub. Both stay as they are.
    return lambda delivery: replace(delivery, source=old) if delivery.source == new else delivery


def unread_queues(consumers: Collection[ConsumerDeclaration]) -> Iterator[str]:
    """Describe each queue that the app has renamed for its consumer, but still publishes to under the earlier name."""
    readers = [consumer for consumer in consumers if consumer.trigger is Trigger.QUEUE]
    published = {to.name for consumer in consumers for to in consumer.publishes if to.kind is DestinationKind.QUEUE}
    unread = published - {reader.source for reader in readers}

    for reader in readers:
        if reader.key_source in unread:
            yield (
                f"The app still publishes to queue {reader.key_source!r}, but {reader.function_name} now reads "
                f"{reader.source!r}, so those messages would wait unread. Rename the queue in app.queue(...) too."
            )


def earlier_parameters(declaration: ConsumerDeclaration) -> dict[str, str]:
    """Map the route's parameters to those of the earlier route: by name, and the remaining ones in order."""
    new = declaration.route_parameters
    old = ROUTE_PARAMETER.findall(declaration.key_source)

    added = [name for name in new if name not in old]
    removed = [name for name in old if name not in new]
    return {name: name for name in new} | dict(zip(added, removed, strict=False))


def _renaming_route(declaration: ConsumerDeclaration) -> Callable[[Delivery], Delivery]:
    """Return a function that converts a request's delivery to the one that the earlier route would have produced.

    The source of a request ends with its caller. Its path is compared too, so the earlier path is computed.
    """
    new = declaration.source
    old = declaration.key_source
    names = earlier_parameters(declaration)

    literals = ROUTE_PARAMETER.split(new)[::2]
    has_moved = ROUTE_PARAMETER.split(old)[::2] != literals or [*names.values()] != ROUTE_PARAMETER.findall(old)
    pattern = re.compile("(.*?/)" + "(.*?)".join(map(re.escape, literals)), re.IGNORECASE)

    def rename(delivery: Delivery) -> Delivery:
        caller = delivery.source.removeprefix(f"http/{new}/")
        if caller == delivery.source:
            return delivery

        meaning = list(delivery.meaning)
        if has_moved and len(meaning) > 1:
            found = pattern.fullmatch(meaning[1])
            if found:
                values = dict(zip(names.values(), found.groups()[1:], strict=False))
                meaning[1] = found[1] + ROUTE_PARAMETER.sub(lambda parameter: values.get(parameter[1], ""), old)

        return replace(delivery, source=f"http/{old}/{caller}", meaning=tuple(meaning))

    return rename
