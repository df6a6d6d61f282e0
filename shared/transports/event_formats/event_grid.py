"""Converts events in the Event Grid schema to CloudEvents, so that the deduplication key is the same in either schema.

Sources: Microsoft Learn, "Azure Event Grid event schema" and "Endpoint validation with Event Grid event schema".
"""

import re
from contextlib import suppress
from dataclasses import replace

from ...idempotency import Delivery, Malformed, Rejection
from ...idempotency.keys.fields import json_of
from .event_arrays import elements_in, split_batch
from .event_format import CloudEvent, field_texts
from .json_slices import Element

_ATTRIBUTES = {"id": "id", "topic": "source", "eventType": "type", "subject": "subject", "eventTime": "time"}
_REQUIRED = frozenset({"id", "eventType", "eventTime"})
_ARRAY = re.compile(rb"(?:\xef\xbb\xbf)?\s*\[")


def validation_code(body: bytes) -> str:
    """Return the code that a webhook must echo to validate an Event Grid subscription.

    Raises `Malformed` if the request body contains no code.
    """
    match json_of(body):
        case [{"data": {"validationCode": str(code)}}]:
            return code
    raise Malformed("The subscription validation event has no data.validationCode.")


def read(carrier: Delivery, *, split_arrays: bool) -> tuple[Delivery, ...]:
    """Split an array of Event Grid events if `split_arrays` is set. Return any other message whole.

    A single event, which is what Event Grid sends to Service Bus, keeps its body and its key, because consumers of
    earlier releases expect the envelope. It only gains its attributes.
    """
    if b'"eventTime"' not in carrier.body or b'"eventType"' not in carrier.body:
        return (carrier,)
    if _ARRAY.match(carrier.body):
        return deliveries_in(carrier) if split_arrays else (carrier,)

    with suppress(Malformed):
        event = _event(elements_in(carrier.body)[0], carrier.source)
        return (replace(carrier, attributes=event.attributes),)
    return (carrier,)


def deliveries_in(carrier: Delivery) -> tuple[Delivery, ...]:
    """Split `carrier`, a message or request with Event Grid events, into one `Delivery` object for each event.

    Each event is identified by its topic and id. If the body is not in the Event Grid schema, the result contains only
    `carrier`, unchanged.
    """
    try:
        elements = elements_in(carrier.body)
        if not any(element.values.keys() >= _REQUIRED for element in elements):
            return (carrier,)

        batch = split_batch(carrier, elements, lambda element: _event(element, carrier.source), carrier.content_type)
        return tuple(delivery for delivery, _ in batch)
    except Rejection as rejection:
        return (replace(carrier, rejection=rejection),)


def _event(element: Element, default_source: str) -> CloudEvent:
    if element.repeated or not element.values.keys() >= _REQUIRED:
        raise Malformed("An Event Grid event needs id, eventType and eventTime, each once.")

    attributes = {attribute: element.values.get(name) for name, attribute in _ATTRIBUTES.items()}
    attributes["source"] = attributes["source"] or default_source

    texts = field_texts(element)
    texts |= {attribute: texts[name] for name, attribute in _ATTRIBUTES.items() if name in texts}
    return CloudEvent.of(attributes, element.texts.get("data", "").encode(), texts)
