"""The deliveries in a message: the message itself, or its CloudEvents in structured, batched or binary mode.

A message claims to be a CloudEvent by its content type, or by a `specversion` among its properties or its top-level
fields. From then on it is read as one or rejected: under the broker's message id, a copy would be processed again.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import replace
from types import MappingProxyType
from typing import Any

from ..idempotency import Delivery, Malformed, Rejection, TooLarge
from ..idempotency.identity.fields import json_problem
from .event_format import BATCH, PREFIXES, REQUIRED, STRUCTURED, attributes_in, check, media_type_of, structured_event
from .event_format import CloudEvent as CloudEvent
from .json_slices import Element, taken_apart
from .legacy_readings import LegacyReadings
from .resubmission import as_first_sent, with_resend_of

MAX_EVENTS = 10_000
"""In one batch: twice the most that Event Grid sends (Microsoft Learn, "Event Grid message delivery and retry")."""


def deliveries_in(carrier: Delivery, max_body_bytes: int | None = None) -> tuple[Delivery, ...]:
    """The message itself, or one delivery for each CloudEvent in it, in order; a batch may be empty.

    An event is identified by its source and id, whatever message carries it. One that cannot be read is delivered with
    a `rejection`. A resubmitted message has the identity that its producer gave it.
    `max_body_bytes`: a larger message is passed on unread, for the consumer to reject.
    """
    carrier = as_first_sent(carrier)
    if max_body_bytes is not None and len(carrier.body) > max_body_bytes:
        return (carrier,)
    media_type, attributes = media_type_of(carrier.content_type), attributes_in(carrier.properties)
    declared = media_type.startswith(STRUCTURED)
    elements: Sequence[Element] = ()
    problem = None
    if declared or b"specversion" in carrier.body:  # spares the others a parse
        try:
            elements = elements_in(carrier.body)
        except Malformed as error:
            problem = error
    legacy = LegacyReadings(carrier, attributes, elements)
    # Complete attributes make the body data, even if it looks like an event: a forwarded event has a new identity.
    by_shape = not attributes.keys() >= REQUIRED and any("specversion" in each.values for each in elements)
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
    """The elements of a JSON array, up to one more than `MAX_EVENTS`, or the one value of any other JSON text.

    Raises `Malformed`.
    """
    try:
        return taken_apart(body.decode("utf-8-sig"), MAX_EVENTS + 1).elements
    except (ValueError, RecursionError) as error:
        raise Malformed(json_problem(error)) from None


def split_batch(
    carrier: Delivery, elements: Sequence[Element], read: Callable[[Element], CloudEvent], batch_type: str | None
) -> Iterator[tuple[Delivery, Sequence[int]]]:
    """Each delivery with the positions of its elements. Raises `TooLarge`, and `Malformed` if no element is an event.

    Unreadable elements stop none of their neighbours. Together they make one rejected delivery with the content type
    `batch_type`, in the place of the first, so that junk is logged and parked once.
    """
    if len(elements) > MAX_EVENTS:
        raise TooLarge(f"The batch has more than {MAX_EVENTS} events. Send smaller batches.")
    events: dict[int, CloudEvent] = {}
    junk: list[int] = []
    cause = ""
    for position, element in enumerate(elements):
        try:
            events[position] = read(element)
        except Malformed as error:
            junk.append(position)
            cause = cause or error.description
    if junk and len(elements) > 1:
        cause = f"{len(junk)} of {len(elements)} elements cannot be read. Element {junk[0] + 1}: {cause}"
    if junk and not events:
        raise Malformed(cause)
    for position in range(len(elements)):
        if position in events:
            yield events[position].delivery(carrier), (position,)
        elif position == junk[0]:
            text = ",".join(elements[each].text for each in junk)
            body = (text if len(junk) == 1 else f"[{text}]").encode()
            yield (
                replace(carrier, message_id=None, body=body, content_type=batch_type, rejection=Malformed(cause)),
                junk,
            )


def in_binary(event: Delivery) -> Delivery:
    """An event of `deliveries_in` as a message of its own again: its data, and its attributes as properties."""
    kind, subject = event.meaning
    attributes = {
        "specversion": "1.0",
        "id": event.message_id,
        "source": event.source,
        "type": kind,
        "subject": subject,
    }
    others = {name: value for name, value in event.properties.items() if not str(name).casefold().startswith(PREFIXES)}
    told = {PREFIXES[0] + name: value or "" for name, value in attributes.items()}
    return replace(event, properties=MappingProxyType({**others, **told}), meaning=(), legacy=())


def events_in(body: bytes, properties: Mapping[Any, Any], content_type: str | None) -> tuple[CloudEvent, ...] | None:
    """The events in a message; None if it has none that can be read. Unreadable elements have no attributes."""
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
