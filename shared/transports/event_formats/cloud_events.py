"""Extracts the CloudEvents from a message in structured, batched or binary mode. Other messages pass through whole.

A message is treated as a CloudEvent if its content type says so, if it has `specversion` as a property, or if its body
looks like one. Such a message is rejected if it cannot be read. Falling back to the broker's message id would be
unsafe, because a copy of the event can have another message id and would be processed again.
"""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from types import MappingProxyType

from ...idempotency import Delivery, Malformed, Rejection
from ...idempotency.delivery import Attributes
from ..resubmission import LEGACY, as_first_sent, with_resend_of
from . import event_grid
from .event_arrays import MAX_EVENTS as MAX_EVENTS
from .event_arrays import elements_in, split_batch
from .event_format import (
    BATCH,
    PREFIXES,
    REQUIRED,
    STRUCTURED,
    attributes_in,
    check,
    looks_like_event,
    media_type_of,
    property_texts,
    structured_event,
)
from .event_format import CloudEvent as CloudEvent
from .json_slices import Element
from .legacy_readings import LegacyReadings


def deliveries_in(
    carrier: Delivery, max_body_bytes: int | None = None, *, split_event_grid: bool = False
) -> tuple[Delivery, ...]:
    """Return a `Delivery` for each CloudEvent in the message `carrier`, in order. Any other message is returned whole.

    An empty batch gives an empty tuple. An event is identified by its CloudEvents `source` and `id`, whichever message
    carries it. For an event that cannot be read, `Delivery.rejection` is set. If an operator resubmitted the message,
    its original id and source are restored. A message larger than `max_body_bytes` is returned unparsed, for the
    consumer to reject. With `split_event_grid`, an array in the Event Grid schema is read like a batch of CloudEvents.
    """
    carrier = as_first_sent(carrier)
    if max_body_bytes is not None and len(carrier.body) > max_body_bytes:
        return (carrier,)

    media_type = media_type_of(carrier.content_type)
    attributes = attributes_in(carrier.properties)
    declared = media_type.startswith(STRUCTURED)
    may_be_structured = declared or b"specversion" in carrier.body
    if not (may_be_structured or attributes or any(name in carrier.properties for name in LEGACY.values())):
        return event_grid.read(carrier, split_arrays=split_event_grid)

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
    by_shape = not attributes.keys() >= REQUIRED and any(looks_like_event(element.values) for element in elements)
    try:
        if declared or by_shape:
            if problem or not (elements or media_type.startswith(BATCH)):
                raise problem or Malformed("The content type declares a CloudEvent, but the body is an empty array.")
            batch = split_batch(carrier, elements, structured_event, f"{BATCH}+json")
            return tuple(legacy.attach(delivery, positions) for delivery, positions in batch)
        if "specversion" in attributes:
            check(attributes)
            return (legacy.attach(CloudEvent.in_properties(carrier, attributes).delivery(carrier)),)
    except Rejection as rejection:
        return (legacy.attach(replace(carrier, rejection=rejection)),)

    received = event_grid.read(carrier, split_arrays=split_event_grid)
    if received[0].body is not carrier.body:
        return received
    return (with_resend_of(legacy.attach(received[0])),)


def in_binary(event: Delivery) -> Delivery:
    """Convert a parsed CloudEvent to a binary-mode message, with its data as the body and attributes as properties.

    A property that agrees with the event keeps its name and its value, because the app may read it.
    """
    attributes = {"id": "", "type": "", **with_attributes(event).attributes, "specversion": "1.0"}
    kept = {name: value for name, value in event.properties.items() if _agrees({name: value}, attributes)}

    # Binary mode carries `datacontenttype` as the message's content type.
    present = {*attributes_in(kept), "datacontenttype"}
    added = {PREFIXES[0] + name: value for name, value in attributes.items() if name not in present}
    return replace(event, properties=MappingProxyType(kept | added), meaning=(), legacy=())


def _agrees(properties: Mapping[str, object], attributes: Mapping[str, str]) -> bool:
    """Whether each attribute among the properties has its value in `attributes`."""
    given = attributes_in(properties)
    # The attributes that form the key and the fingerprint count only if they are text. Others may have any type.
    read = given if given.keys() & {*REQUIRED, "subject"} else property_texts(properties)
    return all(read.get(name) == attributes.get(name) for name in given)


def with_attributes(event: Delivery) -> Delivery:
    """Complete the attributes of a parsed event that was parked.

    Earlier releases stored none, and an operator may have changed the id or added an attribute as a property.
    """
    kind, subject = event.meaning
    known = {"id": event.message_id, "source": event.source, "type": kind, "subject": subject}
    texts = property_texts(event.properties) | dict(event.attributes)

    # A value that was unusable, such as a number for an id, must not become usable by being converted to text.
    texts = {name: text for name, text in texts.items() if not (name in known and text)}
    return replace(event, attributes=Attributes(texts | {name: text for name, text in known.items() if text}))
