"""Which form of a CloudEvent a message is: what its content type says, and what decides where it says nothing."""

from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from shared.idempotency import Delivery
from shared.transports import service_bus
from shared.transports.cloud_events import CloudEvent, events_in
from tests import examples

BINARY = {"specversion": "1.0", "id": "1001/placed", "source": "/shop", "type": "order.placed"}


def only(body: bytes, properties: dict[str, Any], content_type: str) -> CloudEvent:
    """The one event in a message."""
    events = events_in(body, properties, content_type)
    assert events is not None
    [event] = events
    return event


def deliveries(message: Any) -> tuple[Delivery, ...]:
    """What a message of queue `orders` brings."""
    return service_bus.deliveries(message, "orders", 10_000)


STRUCTURED = [
    "application/cloudevents+json",
    "application/cloudevents+json; charset=utf-8",
    " Application/CloudEvents+JSON;charset=UTF-8",
    "application/cloudevents-batch+json",
    "application/cloudevents",
]


@pytest.mark.parametrize("content_type", STRUCTURED)
def test_attributes_that_are_repeated_as_properties_do_not_hide_a_declared_event(content_type: str) -> None:
    """A producer of structured events may repeat the attributes as properties: the content type says which it is."""
    properties = {f"cloudEvents:{name}": value for name, value in (BINARY | {"id": "another"}).items()}
    event = only(examples.cloud_event_text('{"n": 1}').encode(), properties, content_type)
    assert (event.id, event.data) == ("1001/placed", b'{"n": 1}')


@pytest.mark.parametrize(
    "content_type", ["application/json", "application/json; charset=utf-8", "text/plain", "", None]
)
def test_an_event_in_an_event_is_the_outer_ones_data(content_type: str | None) -> None:
    """Whoever forwards an event in one of his own has another identity than the next who does."""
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


def test_incomplete_properties_do_not_hide_an_event_that_nothing_declares() -> None:
    """Three attributes say nothing: the shape of the body decides, as where there are none."""
    properties = {f"ce_{name}": value for name, value in (BINARY | {"id": "another"}).items() if name != "type"}
    assert only(examples.cloud_event_text().encode(), properties, "text/plain").id == "1001/placed"


@pytest.mark.parametrize("content_type", STRUCTURED)
def test_a_body_in_another_form_than_declared_is_no_event(content_type: str) -> None:
    """It is neither the event that the content type promises nor the data of one."""
    properties = {f"ce_{name}": value for name, value in BINARY.items()}
    for body in (b"<event/>", b'{"specversion": "1.0"}', b""):
        assert events_in(body, properties, content_type) is None


@pytest.mark.parametrize(
    "content_type", ["application/cloudevents-batch+json", "Application/CloudEvents-Batch+JSON; charset=utf-8"]
)
@pytest.mark.parametrize("body", [b"[]", b" [ ] \n", b"\xef\xbb\xbf[]"])
def test_a_declared_batch_of_nothing_brings_nothing(content_type: str, body: bytes) -> None:
    """There is nothing to do, and nothing to refuse."""
    assert deliveries(examples.service_bus_message(body, content_type=content_type)) == ()


@pytest.mark.parametrize("content_type", [None, "application/json", "application/cloudevents+json"])
def test_an_empty_array_that_nobody_calls_a_batch_is_a_plain_message(content_type: str | None) -> None:
    """It may be anything."""
    [delivery] = deliveries(examples.service_bus_message(b"[]", content_type=content_type))
    assert (delivery.source, delivery.body) == ("orders", b"[]")


SHAPELESS = [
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
@pytest.mark.parametrize("shapeless", SHAPELESS)
def test_what_is_no_event_in_a_batch_goes_without_an_id_and_alone(shapeless: str, content_type: str | None) -> None:
    """The events around it are delivered; it can only be refused, and keeps its text."""
    first, third = (examples.cloud_event_text(id=id) for id in ("e1", "e3"))
    body = f"[{first}, {shapeless} ,{third}]".encode()
    found = deliveries(examples.service_bus_message(body, content_type=content_type))
    assert [delivery.message_id for delivery in found] == ["e1", None, "e3"]
    assert found[1].body == shapeless.encode()


@given(st.permutations([True, False, None]), st.sampled_from(SHAPELESS))
def test_where_it_stands_in_the_batch_makes_no_difference(order: list[bool | None], shapeless: str) -> None:
    """First, in the middle or last; the unreadable elements come out as one, where the first stood."""
    texts = [examples.cloud_event_text() if one else shapeless for one in order]
    found = deliveries(examples.service_bus_message(f"[{','.join(texts)}]".encode()))
    assert [delivery.message_id is not None for delivery in found] == [bool(order[0]), not order[0]]
    assert [each.body.decode() for each in found if each.rejection] == [f"[{shapeless},{shapeless}]"]
