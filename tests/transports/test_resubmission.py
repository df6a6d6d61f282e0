"""Tests that a message resubmitted by an operator reads like its original, and is processed by only one consumer."""

import json
from dataclasses import replace
from types import MappingProxyType

import pytest

from shared.transports.event_formats.cloud_events import deliveries_in, in_binary
from shared.transports.resubmission import SYSTEM_PROPERTIES, is_for, producer_properties, sent_again
from tests.support import examples

LIMIT = 1_000_000


def test_a_resubmitted_message_keeps_its_original_identity() -> None:
    """The example is an Event Hubs event without an id, so it is identified by its partition and sequence number."""
    first = examples.delivery(source="movements/3", message_id="41")
    properties_sent = MappingProxyType(dict(sent_again(first, "movements", "record_movement")))
    [again] = deliveries_in(
        replace(first, source="movements", message_id="resubmitted-1", properties=properties_sent), LIMIT
    )
    assert (again.source, again.message_id) == ("movements/3", "41")


def test_a_copy_has_each_property_under_one_name() -> None:
    added = sent_again(examples.delivery(source="old-orders"), "orders", "place_order")
    assert all(name.startswith("idempotency.") for name in added)


@pytest.mark.parametrize("prefixes", [[""], ["", "idempotency."]], ids=["0.1.0", "up to 0.16.0"])
def test_the_copy_of_an_earlier_release_is_still_read(prefixes) -> None:
    link = {"originalMessageId": "o1", "originalSource": "old-orders", "resubmittedTo": "place_order"}
    properties = {prefix + name: value for prefix in prefixes for name, value in link.items()}
    copy = examples.delivery(source="orders", message_id="resubmitted-1", properties=properties)

    [read] = deliveries_in(copy)
    assert (read.source, read.message_id) == ("old-orders", "o1")
    assert not is_for("another", copy)
    assert producer_properties(properties) == {}


def test_a_resubmitted_message_is_only_for_the_named_consumer() -> None:
    first = examples.delivery()
    again = replace(first, properties=sent_again(first, "orders", "place_order"))
    assert [is_for(name, again) for name in ("place_order", "another")] == [True, False]
    assert is_for("another", first)


def test_a_cloud_event_resubmitted_in_binary_mode_is_the_same_delivery() -> None:
    carrier = examples.delivery(examples.cloud_event_text().encode(), message_id="m")
    [event] = deliveries_in(carrier, LIMIT)
    assert event.meaning
    [again] = deliveries_in(replace(in_binary(event), source="orders", message_id="resubmitted-1"), LIMIT)
    # Both kinds of property belong to the message that carries the event.
    assert replace(again, properties=event.properties, system_properties=event.system_properties) == event
    assert again.attributes == event.attributes


@pytest.mark.parametrize(
    ("header", "value", "is_kept"),
    [
        ("ce_subject", "7", True),
        ("ce_subject", 7, False),
        ("ce_id", 1, False),
        ("CE-Type", "Other", False),
        ("cloudEvents:rank", 3, True),
        ("ce_rank", 4, False),
        ("ce_datacontenttype", "application/json", True),
        ("ce_unset", None, True),
    ],
)
def test_a_header_that_repeats_an_attribute_is_kept_unless_it_would_change_the_event(header, value, is_kept) -> None:
    attributes = {"specversion": "1.0", "id": "1", "source": "/shop", "type": "Sold", "subject": "7", "rank": 3}
    body = json.dumps(attributes | {"datacontenttype": "application/json", "data": {}}).encode()
    [event] = deliveries_in(examples.delivery(body, properties={header: value}))

    [again] = deliveries_in(in_binary(event))
    assert (again.message_id, again.meaning, again.attributes) == ("1", ("Sold", "7"), event.attributes)
    assert (header in again.properties) == is_kept


POSITIONS_AND_TIMES = (
    "x-opt-sequence-number x-opt-offset SequenceNumber Offset OffsetString x-opt-enqueued-time EnqueuedTimeUtc"
)
IDS_AND_ENVELOPE = "message-id correlation-id user-id subject content-type x-opt-partition-key PartitionKey"
CARRIED = {
    "a producer's values": (
        '{"x-opt-kafka-key": "aw==", "tags": [1, "a"]}',
        {"x-opt-kafka-key": "aw==", "tags": [1, "a"]},
    ),
    "a copy from 0.12.0": (
        '{"iothub-enqueuedtime": 17, "dt-subject": "a"}',
        {"iothub-enqueuedtime": 17, "dt-subject": "a"},
    ),
    "a value of the broker": ('{"x-opt-publisher": "other"}', {}),
    "positions and times": (json.dumps(dict.fromkeys(POSITIONS_AND_TIMES.split(), 1)), {}),
    "ids and the envelope": (json.dumps(dict.fromkeys(IDS_AND_ENVELOPE.split(), "a")), {}),
    "nested values": ('{"a": {"base64": "?"}, "b": [[]], "c": 1}', {"c": 1}),
    "deep nesting": ("[" * 100_000, {}),
    "too many digits": (f'{{"a": {"1" * 5_000}}}', {}),
    "an array": ('[["a", 1]]', {}),
    "null": ("null", {}),
    "no JSON": ("{", {}),
    "no text": (7, {}),
}


@pytest.mark.parametrize(("carried", "supplied"), CARRIED.values(), ids=CARRIED)
def test_a_sender_can_supply_only_absent_system_properties_and_no_position_or_id(carried, supplied) -> None:
    from_broker = {"x-opt-publisher": "gate-2"}
    message = examples.delivery(properties={SYSTEM_PROPERTIES: carried}, system_properties=from_broker)
    assert deliveries_in(message) == (replace(message, system_properties=from_broker | supplied),)
