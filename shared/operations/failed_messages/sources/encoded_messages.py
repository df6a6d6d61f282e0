"""Receives and sends Service Bus messages with their application properties still encoded.

The Python SDK loses a property's AMQP type, misreads decimals, and fails a whole request if one message contains a
`char`. It has no public way to get or send encoded values, so this module extends its private codec. That does not
affect the SDK's other clients in the process, and a deployed app never imports this module.
"""

import json
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass, field
from functools import cache, partial
from importlib import import_module
from typing import Any

from azure.servicebus import ServiceBusReceivedMessage
from azure.servicebus._pyamqp._decode import decode_payload

from ....idempotency import Property
from ..amqp_values import BodyType, decoded, end_of, entries, split

BODY = "body"
_HEADER, _ANNOTATIONS, _PROPERTIES, _APPLICATION_PROPERTIES, _DATA, _SEQUENCE, _VALUE = 0x70, *range(0x72, 0x78)
_NULL = 0x40
_STRINGS_AND_SYMBOLS = (0xA1, 0xB1, 0xA3, 0xB3)
_BINARIES = (0xA0, 0xB0)
_ID_POSITIONS = {"message_id": 0, "correlation_id": 5}
_SEQUENCE_NUMBER = "x-opt-sequence-number"
_BROKER_ANNOTATIONS = (
    _SEQUENCE_NUMBER,
    "x-opt-enqueued-time",
    "x-opt-locked-until",
    "x-opt-message-state",
    "x-opt-partition-key",
)
_CONTENT = b"idempotency.content"
_is_enabled = ContextVar("is_enabled", default=False)


@dataclass(slots=True)
class Content:
    """The body and application properties of a received message."""

    encoded: bytes
    """The whole message, as the broker sent it."""
    body: bytes = b""
    body_type: BodyType = BodyType.DATA
    binary_ids: Mapping[str, bytes] = field(default_factory=dict)
    """`message_id` and `correlation_id`, if they are binary. The SDK does not tell such an id from text."""
    properties: dict[str, Property] = field(default_factory=dict)
    """The values that a handler receives. A value that cannot be decoded is given in hexadecimal."""
    encoded_properties: Mapping[str, bytes] = field(default_factory=dict)
    undecodable_properties: list[str] = field(default_factory=list)
    lost: list[str] = field(default_factory=list)
    """The sections that could not be decoded, and that a copy of the message would therefore lack."""


@contextmanager
def keeping_content() -> Iterator[None]:
    """Make the SDK calls in this block, and the tasks that they start, return messages for `content_of`."""
    _extend_sdk()
    token = _is_enabled.set(True)
    try:
        yield
    finally:
        _is_enabled.reset(token)


def content_of(message: ServiceBusReceivedMessage) -> Content:
    content: Content = (message.raw_amqp_message.footer or {})[_CONTENT]
    return content


def verbatim(encoded: bytes) -> Any:
    """Return a property value for which the SDK sends exactly these bytes."""
    _extend_sdk()
    return {"TYPE": _CONTENT, "VALUE": encoded}


@cache
def _extend_sdk() -> None:
    for name in ("_pyamqp.aio._receiver_async", "_transport._pyamqp_transport"):  # for receiving, and for peeking
        module: Any = import_module(f"azure.servicebus.{name}")
        module.decode_payload = partial(_decode, module.decode_payload)
    encoders = import_module("azure.servicebus._pyamqp._encode")._ENCODE_MAP
    encoders[_CONTENT] = lambda output, value, **_: output.extend(value)


def _decode(sdk_decode: Callable[[memoryview], Any], payload: memoryview) -> Any:
    """Let the SDK decode only the sections that it needs, and attach the rest to its message as `Content`."""
    if not _is_enabled.get():
        return sdk_decode(payload)
    content, sections = Content(bytes(payload)), dict[int, list[bytes]]()
    try:
        for code, value in _sections(content.encoded):
            sections.setdefault(code, []).append(value)
    except ValueError:
        content.lost.append("last sections")
    annotations = entries(sections[_ANNOTATIONS][0]) if _ANNOTATIONS in sections else {}
    if _SEQUENCE_NUMBER not in annotations:  # This is the response to a management request.
        return sdk_decode(payload)

    def by_sdk(code: int, value: bytes) -> Any:
        return decode_payload(memoryview(bytes([0x00, 0x53, code]) + value))

    kept = {
        name.encode(): by_sdk(_VALUE, annotations[name]).value for name in _BROKER_ANNOTATIONS if name in annotations
    }
    message = by_sdk(_HEADER, sections.get(_HEADER, [b"\x45"])[0])
    with _noting_loss(content, "system properties"):
        fields = sections.get(_PROPERTIES, [b"\x45"])[0]
        message = message._replace(properties=by_sdk(_PROPERTIES, fields).properties)
        content.binary_ids = _binary_ids(fields)
    with _noting_loss(content, "application properties"):
        content.encoded_properties = entries(sections.get(_APPLICATION_PROPERTIES, [b"\x40"])[0])
    content.body_type = _body_type(sections)
    with _noting_loss(content, BODY):
        content.body = _body(sections)
    for name, value in content.encoded_properties.items():
        try:
            content.properties[name] = decoded(value)
        except ValueError:
            content.properties[name] = f"0x{value.hex()}"
            content.undecodable_properties.append(name)
    return message._replace(message_annotations=kept, footer={_CONTENT: content})


def _binary_ids(encoded_list: bytes) -> dict[str, bytes]:
    fields = split(encoded_list[9 if encoded_list[0] == 0xD0 else 3 :])
    ids = {name: fields[position] for name, position in _ID_POSITIONS.items() if position < len(fields)}
    return {name: _bytes(encoded) for name, encoded in ids.items() if encoded[0] in _BINARIES}


def _sections(encoded: bytes) -> Iterator[tuple[int, bytes]]:
    start = 0
    while start < len(encoded):
        end = end_of(encoded, start)
        descriptor, value = split(encoded[start + 1 : end])
        if encoded[start] or not isinstance(code := decoded(descriptor), int):
            raise ValueError("A message section has no numeric descriptor.")
        yield code, value
        start = end


@contextmanager
def _noting_loss(content: Content, section: str) -> Iterator[None]:
    try:
        yield
    except (ValueError, TypeError, LookupError, ArithmeticError):  # The SDK raises each of these for some input.
        content.lost.append(section)


def _body_type(sections: Mapping[int, list[bytes]]) -> BodyType:
    if _SEQUENCE in sections:
        return BodyType.SEQUENCE

    format_code = sections[_VALUE][0][0] if _VALUE in sections else _NULL
    if format_code == _NULL:  # The host binds a null value as an empty body.
        return BodyType.DATA
    return BodyType.STRING if format_code in _STRINGS_AND_SYMBOLS else BodyType.VALUE


def _body(sections: Mapping[int, list[bytes]]) -> bytes:
    """Return the body. Triggers cannot bind AMQP `value` and `sequence` bodies, so those become text or JSON."""
    if _SEQUENCE in sections:
        return json.dumps(list(map(decoded, sections[_SEQUENCE]))).encode()
    return b"".join(map(_bytes, sections.get(_DATA) or sections.get(_VALUE, [])))


def _bytes(value: bytes) -> bytes:
    match value[0] >> 4:
        case 0xA:
            return value[2:]
        case 0xB:
            return value[5:]
    return b"" if (result := decoded(value)) is None else json.dumps(result).encode()
