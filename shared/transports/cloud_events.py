"""Extracts the CloudEvents from a message in structured, batched or binary mode. Other messages pass through whole.

A message is treated as a CloudEvent if its content type says so, if it has `specversion` as a property, or if its body
looks like one. Such a message is rejected if it cannot be read. Falling back to the broker's message id would be
unsafe, because a copy of the event can have another message id and would be processed again.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import replace
from types import MappingProxyType
from typing import Any

from ..idempotency import Delivery, Malformed, Rejection, TooLarge
from ..idempotency.identity.fields import json_problem
from .event_format import (
    BATCH,
    PREFIXES,
    REQUIRED,
    STRUCTURED,
    attributes_in,
    check,
    looks_like_event,
    media_type_of,
    structured_event,
)
from .event_format import CloudEvent as CloudEvent
from .json_slices import Element, taken_apart
from .legacy_readings import LegacyReadings
from .resubmission import LEGACY, as_first_sent, with_resend_of

MAX_EVENTS = 10_000
"""The most events in one batch.

It is twice Event Grid's maximum (Microsoft Learn, "Event Grid message delivery and retry").
"""


def deliveries_in(carrier: Delivery, max_body_bytes: int | None = None) -> tuple[Delivery, ...]:
    """Return a `Delivery` for each CloudEvent in the message `carrier`, in order. Any other message is returned whole.

    An empty batch gives an empty tuple. An event is identified by its CloudEvents `source` and `id`, whichever message
    carries it. For an event that cannot be read, `Delivery.rejection` is set. If an operator resubmitted the message,
    its original id and source are restored. A message larger than `max_body_bytes` is returned unparsed, for the
    consumer to reject.
    """
    carrier = as_first_sent(carrier)
    if max_body_bytes is not None and len(carrier.body) > max_body_bytes:
        return (carrier,)
    media_type, attributes = media_type_of(carrier.content_type), attributes_in(carrier.properties)
    declared = media_type.startswith(STRUCTURED)
    may_be_structured = declared or b"specversion" in carrier.body
    if not (may_be_structured or attributes or any(name in carrier.properties for name in LEGACY.values())):
        return (carrier,)  # an ordinary message, which every release has read in the same way
    elements: Sequence[Element] = ()
    problem = None
    if may_be_structured:
        try:
            elements = elements_in(carrier.body)
        except Malformed as error:
            problem = error
    legacy = LegacyReadings(carrier, attributes, elements)
    # If the properties hold all required CloudEvents attributes, the message is in binary mode, and its body is data
    # even if it looks like an event. So an event forwarded inside another is identified by the outer one.
    by_shape = not attributes.keys() >= REQUIRED and any(looks_like_event(each.values) for each in elements)
    try:
        if declared or by_shape:
            if problem or not (elements or media_type.startswith(BATCH)):
                raise problem or Malformed("The content type declares a CloudEvent, but the body is an empty array.")
            return tuple(
                legacy.attach(*each) for each in split_batch(carrier, elements, structured_event, f"{BATCH}+json")
            )
        if "specversion" in attributes:
            check(attributes)
            event = CloudEvent.of({**attributes, "datacontenttype": carrier.content_type}, carrier.body)
            return (legacy.attach(event.delivery(carrier)),)
    except Rejection as rejection:
        carrier = replace(carrier, rejection=rejection)
    return (with_resend_of(legacy.attach(carrier)),)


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
            text = ",".join(elements[each].text for each in unreadable)
            body = (text if len(unreadable) == 1 else f"[{text}]").encode()
            yield (
                replace(carrier, message_id=None, body=body, content_type=batch_type, rejection=Malformed(cause)),
                unreadable,
            )


def in_binary(event: Delivery) -> Delivery:
    """Convert a parsed CloudEvent to a binary-mode message, with its data as the body and attributes as properties."""
    kind, subject = event.meaning
    attributes = {
        "specversion": "1.0",
        "id": event.message_id,
        "source": event.source,
        "type": kind,
        "subject": subject,
    }
    others = {name: value for name, value in event.properties.items() if not str(name).casefold().startswith(PREFIXES)}
    prefixed = {PREFIXES[0] + name: value or "" for name, value in attributes.items()}
    return replace(event, properties=MappingProxyType({**others, **prefixed}), meaning=(), legacy=())


def events_in(body: bytes, properties: Mapping[Any, Any], content_type: str | None) -> tuple[CloudEvent, ...] | None:
    """Return the CloudEvents in a message, or None if none is readable.

    The unreadable elements of a batch are returned as one event without attributes.
    """
    carrier = Delivery(source="", message_id=None, body=body, properties=properties, content_type=content_type)
    deliveries = deliveries_in(carrier)
    if deliveries and not any(each.meaning for each in deliveries):
        return None
    return tuple(map(_event_of, deliveries))


def _event_of(delivery: Delivery) -> CloudEvent:
    if not delivery.meaning:
        return CloudEvent.of({}, delivery.body)
    kind, subject = delivery.meaning
    attributes = {"source": delivery.source, "id": delivery.message_id, "type": kind, "subject": subject}
    return CloudEvent.of(attributes | {"datacontenttype": delivery.content_type}, delivery.body)
