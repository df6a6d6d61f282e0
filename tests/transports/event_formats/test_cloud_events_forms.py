"""Tests whether a CloudEvent is read in structured or binary mode, given its content type, properties and body."""

from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from shared.idempotency import Delivery
from shared.transports import service_bus
from shared.transports.event_formats.event_format import CloudEvent
from tests.support import examples
from tests.transports.events import events_in

BINARY = {"specversion": "1.0", "id": "1001/placed", "source": "/shop", "type": "order.placed"}


def only(body: bytes, properties: dict[str, Any], content_type: str) -> CloudEvent:
    """Return the message's CloudEvent, and fail unless there is exactly one."""
    events = events_in(body, properties, content_type)
    assert events is not None
    [event] = events
    return event


def deliveries(message: Any) -> tuple[Delivery, ...]:
    return service_bus.deliveries(message, "orders", 10_000)


STRUCTURED = [
    "application/cloudevents+json",
    "application/cloudevents+json; charset=utf-8",
    " Application/CloudEvents+JSON;charset=UTF-8",
    "application/cloudevents-batch+json",
    "application/cloudevents",
]


@pytest.mark.parametrize("content_type", STRUCTURED)
def test_a_structured_content_type_takes_precedence_over_attribute_properties(content_type: str) -> None:
    """A producer of structured events may repeat the attributes as properties."""
    properties = {f"cloudEvents:{name}": value for name, value in (BINARY | {"id": "another"}).items()}
    event = only(examples.cloud_event_text('{"n": 1}').encode(), properties, content_type)
    assert (event.id, event.data) == ("1001/placed", b'{"n": 1}')


@pytest.mark.parametrize(
    "content_type", ["application/json", "application/json; charset=utf-8", "text/plain", "", None]
)
def test_a_forwarded_event_is_the_data_of_the_outer_event(content_type: str | None) -> None:
    inner = examples.cloud_event_text(id="inner").encode()
    forwarded = [
        examples.service_bus_message(
            inner,
            content_type=content_type,
            application_properties={f"cloudEvents:{n}": v for n, v in (BINARY | {"id": id}).items()},
        )
        for id in ("first", "second")
    ]
    found = [delivery for message in forwarded for delivery in deliveries(message)]
    assert [(delivery.message_id, delivery.body) for delivery in found] == [("first", inner), ("second", inner)]


def test_the_body_decides_if_the_attribute_properties_are_incomplete() -> None:
    properties = {f"ce_{name}": value for name, value in (BINARY | {"id": "another"}).items() if name != "type"}
    assert only(examples.cloud_event_text().encode(), properties, "text/plain").id == "1001/placed"


@pytest.mark.parametrize("content_type", STRUCTURED)
def test_a_body_that_contradicts_a_structured_content_type_is_not_an_event(content_type: str) -> None:
    properties = {f"ce_{name}": value for name, value in BINARY.items()}
    for body in (b"<event/>", b'{"specversion": "1.0"}', b""):
        assert events_in(body, properties, content_type) is None


@pytest.mark.parametrize(
    "content_type", ["application/cloudevents-batch+json", "Application/CloudEvents-Batch+JSON; charset=utf-8"]
)
@pytest.mark.parametrize("body", [b"[]", b" [ ] \n", b"\xef\xbb\xbf[]"])
def test_an_empty_declared_batch_has_no_deliveries(content_type: str, body: bytes) -> None:
    assert deliveries(examples.service_bus_message(body, content_type=content_type)) == ()


@pytest.mark.parametrize("content_type", [None, "application/json", "application/cloudevents+json"])
def test_an_empty_array_without_the_batch_content_type_is_one_delivery(content_type: str | None) -> None:
    [delivery] = deliveries(examples.service_bus_message(b"[]", content_type=content_type))
    assert (delivery.source, delivery.body) == ("orders", b"[]")


INVALID_ELEMENTS = [
    '{"specversion": "1.0", "id": "e2", "type": "t", "data": 1}',
    '{"specversion": "1.0", "id": "e2", "id": "e3", "source": "/s", "type": "t"}',
    '{"specversion": "1.0", "id": "e2", "source": "/s", "type": "t", "data": 1, "data_base64": ""}',
    '{"specversion": "1.0", "id": "e2", "source": "/s", "type": "t", "data_base64": "!"}',
    "{}",
    '{"specversion": "1.0", "n": 1.50}',
    "[]",
    "null",
    '"é"',
    "12345678901234567890.10",
]


@pytest.mark.parametrize("content_type", [None, "application/json", "application/cloudevents-batch+json"])
@pytest.mark.parametrize("invalid", INVALID_ELEMENTS)
def test_an_invalid_batch_element_is_delivered_separately_without_an_id(invalid: str, content_type: str | None) -> None:
    first, third = (examples.cloud_event_text(id=id) for id in ("e1", "e3"))
    body = f"[{first}, {invalid} ,{third}]".encode()
    found = deliveries(examples.service_bus_message(body, content_type=content_type))
    assert [delivery.message_id for delivery in found] == ["e1", None, "e3"]
    assert found[1].body == invalid.encode()


@given(st.permutations([True, False, None]), st.sampled_from(INVALID_ELEMENTS))
def test_invalid_batch_elements_are_combined_at_the_position_of_the_first(
    order: list[bool | None], invalid: str
) -> None:
    texts = [examples.cloud_event_text() if one else invalid for one in order]
    found = deliveries(examples.service_bus_message(f"[{','.join(texts)}]".encode()))
    assert [delivery.message_id is not None for delivery in found] == [bool(order[0]), not order[0]]
    assert [each.body.decode() for each in found if each.rejection] == [f"[{invalid},{invalid}]"]
