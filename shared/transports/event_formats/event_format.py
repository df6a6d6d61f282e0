"""Reads one CloudEvent from a JSON object or from a message's properties.

The `CloudEvent` class of azure-core is not used. It generates an id if there is none, which would make every redelivery
a new message, and it converts the decimals in `data` to floats.

Sources: CloudEvents 1.0.2, "JSON Event Format" and "AMQP Protocol Binding".
"""

import base64
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, replace
from typing import Any, Self

from ...idempotency import Delivery, Malformed
from ...idempotency.delivery import NO_ATTRIBUTES, Attributes
from .json_slices import Element

REQUIRED = frozenset({"specversion", "id", "source", "type"})
_EVENT_FIELDS = frozenset({"id", "source", "type", "data", "data_base64"})
PREFIXES = ("cloudevents:", "cloudevents_", "ce-", "ce_")
"""The prefixes that mark a message property as a CloudEvents attribute.

In order, they are used by AMQP, by AMQP for JMS clients, by HTTP and by Kafka.
"""
STRUCTURED = "application/cloudevents"
BATCH = "application/cloudevents-batch"
"""Content type prefixes for a body that holds one whole event (`STRUCTURED`) or a list of events (`BATCH`).

The rest of the content type, such as `+json`, names the format.
"""


@dataclass(frozen=True, slots=True, kw_only=True)
class CloudEvent:
    """The attributes and the data of one event."""

    source: str | None
    """The `source` attribute, within which `id` is unique. None if it is missing, empty or not text."""
    id: str | None
    """The id that the producer gave the event. None if it is missing, empty or not text."""
    type: str | None
    subject: str | None = None
    """The resource within the source that the event is about."""
    data_content_type: str | None
    """Media type of the data, where the producer declares it."""
    data: bytes = field(repr=False)
    """The payload. JSON data is kept byte for byte."""
    attributes: Mapping[str, str] = field(default_factory=lambda: NO_ATTRIBUTES, repr=False, compare=False)
    """Every attribute as text, including extensions."""

    @classmethod
    def of(cls, attributes: Mapping[str, object], data: bytes, texts: Mapping[str, str] = NO_ATTRIBUTES) -> Self:
        """Build an event from attributes that have already been validated. `texts` are for handlers and selectors."""
        return cls(
            source=text_of(attributes.get("source")),
            id=text_of(attributes.get("id")),
            type=text_of(attributes.get("type")),
            subject=text_of(attributes.get("subject")),
            data_content_type=text_of(attributes.get("datacontenttype")),
            data=data,
            attributes=Attributes(texts),
        )

    @classmethod
    def in_properties(cls, carrier: Delivery, attributes: Mapping[str, object]) -> Self:
        """Build the event of a binary-mode message, given the result of `attributes_in`."""
        content_type = {"datacontenttype": carrier.content_type} if carrier.content_type else {}
        texts = property_texts(carrier.properties) | content_type
        return cls.of({**attributes, "datacontenttype": carrier.content_type}, carrier.body, texts)

    def delivery(self, carrier: Delivery) -> Delivery:
        """Convert the event to a `Delivery` object that is deduplicated by the event's source and id.

        Other metadata comes from the enclosing message (`carrier`). The event's type and subject are included in the
        content hash (fingerprint) that detects an id being reused for different content.
        """
        return replace(
            carrier,
            source=self.source or carrier.source,
            message_id=self.id if self.source else None,
            position_enqueued_at=None,
            body=self.data,
            content_type=self.data_content_type,
            subject=self.type,
            # A subscription's rules select by the message's own subject, which the event's type replaces.
            system_properties={"subject": carrier.subject, **carrier.system_properties}
            if carrier.subject
            else carrier.system_properties,
            meaning=(self.type or "", self.subject or ""),
            attributes=self.attributes,
        )


def attributes_in(properties: Mapping[Any, object]) -> dict[str, object]:
    """Return the CloudEvents attributes among a message's properties, without their prefix."""
    attributes: dict[str, object] = {}
    for name, given in _prefixed(properties):
        value = text_of(given)
        # If an attribute appears under two prefixes with different values, neither can be trusted, so use None.
        attributes[name] = value if attributes.get(name, value) == value else None
    return attributes


def property_texts(properties: Mapping[Any, object]) -> dict[str, str]:
    """Return the same attributes as `attributes_in`, each in the string encoding of the CloudEvents type system."""
    texts: dict[str, str | None] = {}
    for name, given in _prefixed(properties):
        text = _as_text(given)
        texts[name] = text if texts.get(name, text) == text else None
    return {name: text for name, text in texts.items() if text is not None}


def field_texts(element: Element) -> dict[str, str]:
    """Return the attributes of an event in JSON. A value that is not a string keeps its JSON text; null means unset."""
    return {
        name: value if isinstance(value, str) else element.texts[name]
        for name, value in element.values.items()
        if value is not None and name not in ("data", "data_base64")
    }


def _prefixed(properties: Mapping[Any, object]) -> Iterator[tuple[str, object]]:
    for name, value in properties.items():
        folded = (text_of(name) or "").casefold()
        if folded.startswith(PREFIXES):
            yield folded.removeprefix(next(filter(folded.startswith, PREFIXES))), value


def _as_text(value: object) -> str | None:
    match value:
        case None:
            return None
        case bool():
            return str(value).lower()
        case bytes():
            return text_of(value) or base64.b64encode(value).decode()
    return str(value)


def looks_like_event(fields: Mapping[str, object]) -> bool:
    """Return whether a JSON object is meant as a CloudEvent, and does not merely have a `specversion` of its own."""
    has_known_version = fields.get("specversion") in ("1.0", "0.3")
    return fields.keys() >= REQUIRED or (has_known_version and not _EVENT_FIELDS.isdisjoint(fields))


def check(attributes: Mapping[str, object]) -> None:
    """Raise `Malformed` if a required attribute is missing or the version is not supported."""
    if missing := sorted(REQUIRED - attributes.keys()):
        raise Malformed(f"The CloudEvent lacks required attributes: {', '.join(missing)}.")
    version = attributes["specversion"]
    # Version 0.3 is accepted unless it uses `datacontentencoding`, its only relevant difference from 1.0.
    if version != "1.0" and (version != "0.3" or "datacontentencoding" in attributes):
        raise Malformed('The CloudEvent has an unsupported specversion. Send "1.0".')


def structured_event(element: Element) -> CloudEvent:
    """Read an event from a JSON object that holds both its attributes and its data. Raises `Malformed`."""
    if element.repeated:
        raise Malformed("The CloudEvent has two attributes with the same name.")
    check(element.values)
    return CloudEvent.of(element.values, _data(element), field_texts(element))


def _data(element: Element) -> bytes:
    """Return the event's data as bytes (JSON Event Format, section 3.1)."""
    data = element.values.get("data")
    encoded: Any = element.values.get("data_base64")
    if encoded is not None:
        if data is not None:
            raise Malformed("The CloudEvent has both data and data_base64.")
        try:
            return base64.b64decode(encoded, validate=True)
        except (TypeError, ValueError):
            raise Malformed("The CloudEvent's data_base64 is not valid Base64.") from None
    media_type = media_type_of(text_of(element.values.get("datacontenttype")) or "application/json")
    if media_type.endswith(("/json", "+json")) or not isinstance(data, str | None):
        return element.texts.get("data", "").encode()
    try:
        return (data or "").encode()
    except UnicodeEncodeError:
        raise Malformed("The CloudEvent's data is not valid Unicode.") from None


def media_type_of(content_type: str | None) -> str:
    """Return the media type in lower case, without parameters such as `charset`."""
    return (content_type or "").partition(";")[0].strip().casefold()


def text_of(value: object) -> str | None:
    """Return the value as a non-empty string, or None. Bytes are decoded, because Kafka headers are always bytes."""
    if isinstance(value, bytes):
        try:
            value = value.decode()
        except UnicodeDecodeError:
            return None
    return value if isinstance(value, str) and value else None
