"""Tests that a message resubmitted by an operator keeps its original id and is processed by only one consumer."""

from dataclasses import replace
from types import MappingProxyType

from shared.transports.cloud_events import deliveries_in, in_binary
from shared.transports.resubmission import is_for, sent_again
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
