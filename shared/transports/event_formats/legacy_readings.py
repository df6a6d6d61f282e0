"""Parses a message the way earlier releases did, so that the deduplication markers they wrote are still found.

The releases are 0.1.0 and its preview. Do not change these rules, even where they are wrong: tests/compat checks
them against markers that those releases wrote.
"""

import base64
import codecs
from collections.abc import Mapping, Sequence
from dataclasses import replace

from ...idempotency import Delivery
from ..resubmission import LEGACY, MESSAGE_ID, SOURCE, identified_by
from .event_format import REQUIRED, STRUCTURED, CloudEvent, field_texts, media_type_of, text_of
from .json_slices import Element


class LegacyReadings:
    """Holds one message as each earlier release of this library would have parsed it.

    Each release's result (a "reading") is either one `Delivery` for the whole message, or a list with one CloudEvent
    for each JSON element of the body.
    """

    def __init__(self, carrier: Delivery, attributes: Mapping[str, object], elements: Sequence[Element]) -> None:
        self._carrier = carrier
        events = [_event(element) for element in elements]
        self._readings = _read_as_0_1_0(carrier, attributes, events), _read_as_preview(carrier, attributes, events)

    def attach(self, delivery: Delivery, positions: Sequence[int] | None = None) -> Delivery:
        """Return `delivery` with its `legacy` field set to the message as earlier releases would have parsed it.

        Results that are the same as the current release's are left out. If none remain, `delivery` itself is returned
        instead of a copy. If the body is a JSON array, `positions` are the indexes of the elements that this delivery
        was built from; None means all of them.
        """
        seen = [[(delivery.source, delivery.message_id, delivery.body)]] if not delivery.rejection else []
        legacy: list[tuple[Delivery, ...]] = []

        for reading, has_meaning in zip(self._readings, (True, False), strict=True):
            if isinstance(reading, Delivery):
                content = [(reading.source, reading.message_id, reading.body)]
                if content not in seen:
                    seen.append(content)
                    legacy.append((reading,))
                continue

            chosen = reading if positions is None else [reading[position] for position in positions]
            events = [event for event in chosen if event]
            content = [
                (event.source or self._carrier.source, event.source and event.id, event.data) for event in events
            ]
            if len(events) == len(chosen) and content not in seen:
                seen.append(content)
                deliveries = [event.delivery(self._carrier) for event in events]
                legacy.append(tuple(parsed if has_meaning else replace(parsed, meaning=()) for parsed in deliveries))

        return replace(delivery, legacy=tuple(legacy)) if legacy else delivery


type _Events = list[CloudEvent | None]


def _read_as_preview(carrier: Delivery, attributes: Mapping[str, object], events: _Events) -> Delivery | _Events:
    """Parse a message as the 0.1.0 preview did: look for CloudEvents in the body first, whatever the content type.

    If one element of a batch is invalid, none of the body is read as CloudEvents.
    """
    if events and all(events) and not carrier.body.startswith(codecs.BOM_UTF8):
        return events
    return _binary(carrier, attributes) or carrier


def _read_as_0_1_0(carrier: Delivery, attributes: Mapping[str, object], events: _Events) -> Delivery | _Events:
    """Parse a message as version 0.1.0 did: treat an invalid CloudEvent as a plain message.

    A plain message is identified by its `originalMessageId` property whenever it has one.
    """
    if not media_type_of(carrier.content_type).startswith(STRUCTURED):
        binary = _binary(carrier, attributes)
        if binary:
            return binary

    return events if any(events) else identified_by(carrier, LEGACY[MESSAGE_ID], LEGACY[SOURCE])


def _binary(carrier: Delivery, attributes: Mapping[str, object]) -> Delivery | None:
    if not attributes.keys() >= REQUIRED:
        return None
    return CloudEvent.in_properties(carrier, attributes).delivery(carrier)


def _event(element: Element) -> CloudEvent | None:
    """Parse a JSON CloudEvent as the earlier releases did, or return None if they considered it invalid.

    They accepted any `specversion`, kept the quotes around text data, and treated a null field as present.
    """
    values = element.values
    if element.repeated or not values.keys() >= REQUIRED or values.keys() >= {"data", "data_base64"}:
        return None

    if "data" in values:
        return CloudEvent.of(values, element.texts["data"].encode(), field_texts(element))

    try:
        data = base64.b64decode(text_of(values.get("data_base64")) or "", validate=True)
    except ValueError:
        return None
    return CloudEvent.of(values, data, field_texts(element))
