"""Splits a JSON array of events, in the CloudEvents or the Event Grid schema, into one delivery for each event."""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace

from ...idempotency import Delivery, Malformed, TooLarge
from ...idempotency.keys.fields import json_problem
from .event_format import CloudEvent
from .json_slices import Element, taken_apart

MAX_EVENTS = 10_000
"""The most events in one batch.

It is twice Event Grid's maximum (Microsoft Learn, "Event Grid message delivery and retry").
"""


def elements_in(body: bytes) -> Sequence[Element]:
    """Return the elements of a JSON array, or any other JSON value as a single element. Raises `Malformed`.

    Parsing stops after `MAX_EVENTS` + 1 elements, which is enough to detect an oversized batch.
    """
    try:
        return taken_apart(body.decode("utf-8-sig"), MAX_EVENTS + 1).elements
    except (ValueError, RecursionError) as error:
        raise Malformed(json_problem(error)) from None


def split_batch(
    carrier: Delivery, elements: Sequence[Element], read: Callable[[Element], CloudEvent], batch_type: str | None
) -> Iterator[tuple[Delivery, Sequence[int]]]:
    """Convert the elements of a JSON array of events to `Delivery` objects, and yield each with its array indexes.

    Valid events are yielded even if some elements are unreadable. All unreadable elements are combined into one
    `Delivery` that is marked as rejected, so that they are logged and saved for an operator only once. It has the
    content type `batch_type` and takes the place of the first unreadable element.

    Raises `TooLarge` for more than `MAX_EVENTS` elements, and `Malformed` if no element is an event.
    """
    if len(elements) > MAX_EVENTS:
        raise TooLarge(f"The batch has more than {MAX_EVENTS} events. Send smaller batches.")

    events: dict[int, CloudEvent] = {}
    unreadable: list[int] = []
    cause = ""
    for position, element in enumerate(elements):
        try:
            events[position] = read(element)
        except Malformed as error:
            unreadable.append(position)
            cause = cause or error.description

    if unreadable and len(elements) > 1:
        cause = f"{len(unreadable)} of {len(elements)} elements cannot be read. Element {unreadable[0] + 1}: {cause}"
    if unreadable and not events:
        raise Malformed(cause)

    for position in range(len(elements)):
        if position in events:
            yield events[position].delivery(carrier), (position,)
        elif position == unreadable[0]:
            text = ",".join(elements[index].text for index in unreadable)
            body = (text if len(unreadable) == 1 else f"[{text}]").encode()
            yield (
                replace(carrier, message_id=None, body=body, content_type=batch_type, rejection=Malformed(cause)),
                unreadable,
            )
