"""Tests that CloudEvents are recognised by their content type or fields, and that their data is passed on unchanged."""

import json
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from shared.idempotency import DeduplicationKey, Delivery, Fingerprint, NoStableKey
from shared.transports import service_bus
from tests.support import examples
from tests.transports.events import events_in

BINARY = {"specversion": "1.0", "id": "1001/placed", "source": "/shop", "type": "order.placed"}


MAX_BODY_BYTES = 10_000


def only(body: bytes, properties: dict[Any, Any] | None = None, content_type: str = "application/json") -> Any:
    """Return the message's CloudEvent, and fail unless there is exactly one."""
    events = events_in(body, properties or {}, content_type)
    assert events is not None
    [event] = events
    return event


def deliveries(message: Any) -> tuple[Delivery, ...]:
    return service_bus.deliveries(message, "orders", MAX_BODY_BYTES)


def keys_of(*messages: Any) -> list[str]:
    """Return the deduplication key of every event in the messages."""
    return [
        DeduplicationKey.of("place_order", delivery.source, delivery.message_id).digest
        for message in messages
        for delivery in deliveries(message)
    ]


@pytest.mark.parametrize("content_type", ["application/json", "application/cloudevents+json", "text/plain", None])
def test_a_structured_event_is_recognised_whatever_the_content_type(content_type: str | None) -> None:
    """Producers often omit the content type, so a CloudEvent is also recognised by the fields in its body."""
    message = examples.service_bus_message(examples.cloud_event_text().encode(), content_type=content_type)
    [delivery] = deliveries(message)
    assert (delivery.source, delivery.message_id, delivery.subject) == ("/shop", "1001/placed", "order.placed")
    assert delivery.body == b'{"n": 1}'


@pytest.mark.parametrize(
    "data",
    [
        '{"price":19.990,  "big":12345678901234567890.123456789012345}',
        "[1.0, 1.00,\t1e2]",
        '"text with \\u00e9 and \\ud800"',
        "null",
        "0.10",
        '{"id": "inner", "data": {"id": "deeper"}, "é": "ü"}',
    ],
)
def test_data_keeps_its_original_text(data: str) -> None:
    """Decimals, spacing and escapes are preserved, because the event's `data` is copied from the body as text."""
    attributes = json.dumps(BINARY)[1:-1]
    assert only(f' {{"data" : {data} , {attributes} }} '.encode()).data == data.encode()


json_values = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats(allow_nan=False, allow_infinity=False) | st.text(),
    lambda inner: st.lists(inner, max_size=4) | st.dictionaries(st.text(), inner, max_size=4),
    max_leaves=20,
)


@given(json_values, st.booleans(), st.sampled_from([None, 0, 3]))
def test_any_json_data_is_preserved_exactly(value: object, ascii_only: bool, indent: int | None) -> None:
    data = json.dumps(value, ensure_ascii=ascii_only, indent=indent).encode()
    assert only(examples.cloud_event_text(data.decode()).encode()).data == data


def test_base64_data_is_decoded() -> None:
    text = examples.cloud_event_text('"H4sIAP/+"').replace('"data"', '"data_base64"')
    assert only(text.encode()).data == b"\x1f\x8b\x08\x00\xff\xfe"


def test_an_event_without_data_has_an_empty_body() -> None:
    """Data is optional in the specification."""
    assert only(json.dumps(BINARY).encode()).data == b""


def test_a_batch_is_split_into_one_delivery_per_event() -> None:
    first, second, third = (examples.cloud_event_text(f'{{"n": {n}.0}}', id=f"e{n}") for n in (1, 2, 3))
    found = deliveries(examples.service_bus_message(f"[{first},\n{second} , {third}]".encode()))
    assert [delivery.message_id for delivery in found] == ["e1", "e2", "e3"]
    assert [delivery.body for delivery in found] == [b'{"n": 1.0}', b'{"n": 2.0}', b'{"n": 3.0}']


@pytest.mark.parametrize("prefix", ["cloudEvents:", "cloudEvents_", "ce-", "ce_", "CE-", "Ce-", "CLOUDEVENTS:"])
def test_a_binary_event_is_recognised_under_every_prefix(prefix: str) -> None:
    """Binary-mode attribute names can use the prefix for AMQP, HTTP or Kafka, in any letter case."""
    properties = {f"{prefix}{name.title()}": value for name, value in BINARY.items()}
    event = only(b"\x1f\x8b", properties)
    assert (event.source, event.id, event.data) == ("/shop", "1001/placed", b"\x1f\x8b")
    assert event.data_content_type == "application/json"


def test_an_event_has_the_same_key_and_fingerprint_in_every_mode() -> None:
    data = '{"n": 1.50}'
    structured = examples.cloud_event_text(data).encode()
    messages = [
        examples.service_bus_message(structured, message_id="a"),
        examples.service_bus_message(b"[" + structured + b"]", message_id="b"),
        examples.service_bus_message(
            data.encode(), message_id="c", application_properties={f"cloudEvents:{n}": v for n, v in BINARY.items()}
        ),
    ]
    found = [delivery for message in messages for delivery in deliveries(message)]
    keys = {DeduplicationKey.of("place_order", delivery.source, delivery.message_id) for delivery in found}
    fingerprints = {Fingerprint.of(delivery.body) for delivery in found}
    assert len(found) == 3
    assert len(keys) == len(fingerprints) == 1


def test_type_and_subject_become_the_meaning_in_every_mode() -> None:
    """The hash that compares two messages with the same id includes the CloudEvent's type and subject.

    A "cancelled" event that reuses the id of a "placed" event is therefore not mistaken for a duplicate.
    """
    structured = json.dumps(BINARY | {"subject": "s-1", "data": 1}).encode()
    binary = {f"ce-{name}": value for name, value in (BINARY | {"subject": "s-1"}).items()}
    for message in (
        examples.service_bus_message(structured),
        examples.service_bus_message(b"[" + structured + b"]"),
        examples.service_bus_message(b"1", application_properties=binary),
    ):
        [delivery] = deliveries(message)
        assert delivery.meaning == ("order.placed", "s-1")
        assert delivery.subject == "order.placed"
    [without] = deliveries(examples.service_bus_message(examples.cloud_event_text().encode()))
    assert without.meaning == ("order.placed", "")


def test_an_event_with_a_byte_order_mark_is_recognised() -> None:
    """A byte order mark is not part of the JSON text (RFC 8259, section 8.1)."""
    event = only(b"\xef\xbb\xbf" + examples.cloud_event_text('{"n": 1}').encode())
    assert (event.id, event.data) == ("1001/placed", b'{"n": 1}')


@pytest.mark.parametrize(
    "properties",
    [
        {f"ce_{name}": value.encode() for name, value in BINARY.items()},
        {f"ce_{name}".encode(): value.encode() for name, value in BINARY.items()},
        {f"ce_{name}".encode(): value for name, value in BINARY.items()},
        {f"ce_{name}": value for name, value in BINARY.items()} | {"cloudEvents:id": b"1001/placed"},
    ],
)
def test_attributes_given_as_bytes_are_decoded(properties: dict[Any, Any]) -> None:
    """Kafka headers arrive as bytes. The deduplication key must be the same as when they arrive as text."""
    plain = {f"cloudEvents:{name}": value for name, value in BINARY.items()}
    messages = [examples.service_bus_message(b"1", application_properties=one) for one in (properties, plain)]
    assert len(set(keys_of(*messages))) == 1
    assert len(keys_of(*messages)) == 2


def test_attributes_that_are_not_utf8_are_ignored() -> None:
    properties: dict[Any, Any] = {f"ce_{name}": value for name, value in BINARY.items()}
    assert only(b"", properties | {"ce_id": b"\xff"}).id is None
    assert only(b"", properties | {b"\xff": b"\xff", 7: "x"}).id == "1001/placed"


def test_an_event_with_a_very_long_number_in_its_data_is_recognised() -> None:
    number = "9" * 5000
    assert only(examples.cloud_event_text(number).encode()).data == number.encode()


class Unread(bytes):
    """A body that fails the test if it is decoded or searched."""

    def decode(self, *_: Any, **__: Any) -> str:
        raise AssertionError("the body was decoded")

    def __contains__(self, part: Any) -> bool:
        raise AssertionError("the body was searched")


@pytest.mark.parametrize("content_type", [None, "application/cloudevents-batch+json"])
def test_an_oversized_message_is_passed_on_unparsed(content_type: str | None) -> None:
    """Parsing an oversized body could take seconds, and the consumer rejects the message anyway."""
    event = examples.cloud_event_text().encode()
    largest = Unread(b"[" + event + b" " * (MAX_BODY_BYTES + 1 - len(event) - 2) + b"]")
    assert len(largest) == MAX_BODY_BYTES + 1
    message = examples.service_bus_message(b"", content_type=content_type)
    message.get_body = lambda: largest  # type: ignore[method-assign]
    [delivery] = deliveries(message)
    assert (delivery.source, delivery.message_id, delivery.body) == ("orders", "1001/placed", largest)


def test_a_message_of_exactly_the_size_limit_is_parsed() -> None:
    event = examples.cloud_event_text().encode()
    body = b"[" + event + b" " * (MAX_BODY_BYTES - len(event) - 2) + b"]"
    assert len(body) == MAX_BODY_BYTES
    [delivery] = deliveries(examples.service_bus_message(body))
    assert delivery.body == b'{"n": 1}'


@pytest.mark.parametrize("attribute", ["id", "source"])
@pytest.mark.parametrize("value", ["", None, 7])
def test_an_event_without_a_usable_identity_has_no_stable_key(attribute: str, value: object) -> None:
    """The broker's message id cannot replace a missing CloudEvent id, because it can differ between copies."""
    structured = json.dumps(BINARY | {attribute: value}).encode()
    binary = {f"ce-{name}": part for name, part in (BINARY | {attribute: value}).items()}
    for body, properties in ((structured, {}), (b"{}", binary)):
        [delivery] = deliveries(examples.service_bus_message(body, application_properties=properties))
        with pytest.raises(NoStableKey):
            DeduplicationKey.of("place_order", delivery.source, delivery.message_id)


def test_conflicting_ids_under_two_prefixes_give_no_id() -> None:
    properties = {f"ce-{name}": value for name, value in BINARY.items()} | {"cloudEvents:id": "another"}
    assert only(b"{}", properties).id is None


@pytest.mark.parametrize(
    "body",
    [
        b"",
        b"\x1f\x8b\x08",
        b"{}",
        b"[]",
        b'"specversion"',
        b'{"specversion": "1.0", "id": "1", "source": "/s"}',
        b'{"specversion": "1.0", "id": "1", "source": "/s", "type": "t"',
        b'{"specversion": "1.0", "id": "1", "source": "/s", "type": "t"} trailing',
        b'{"specversion": "1.0", "id": "1", "source": "/s", "type": "t",}',
        b'{"specversion": "1.0", "id": "1", "id": "2", "source": "/s", "type": "t"}',
        b'{"specversion": "1.0", "id": "1", "source": "/s", "type": "t", "data": 1, "data_base64": ""}',
        b'{"specversion": "1.0", "id": "1", "source": "/s", "type": "t", "data_base64": "!"}',
        b'[{"specversion": "1.0"}, {"specversion": "1.0"}]',
        b'[{"specversion": "1.0", "id": "1", "source": "/s", "type": "t"}, {"specversion": "1.0"}',
        b'{"specversion": "1.0", "data": ' + b"[" * 100_000,
    ],
)
def test_a_body_that_is_not_a_valid_event_is_passed_on_unchanged(body: bytes) -> None:
    [delivery] = deliveries(examples.service_bus_message(body))
    assert (delivery.source, delivery.message_id, delivery.body) == ("orders", "1001/placed", body)


def test_incomplete_binary_attributes_are_not_an_event() -> None:
    properties = {f"ce-{name}": value for name, value in BINARY.items() if name != "type"}
    assert events_in(b"{}", properties, None) is None
