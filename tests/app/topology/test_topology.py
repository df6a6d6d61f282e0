"""Tests how topology.json is read, and the marker TTLs that are computed from it."""

import json
from datetime import timedelta
from pathlib import Path

import pytest
from pydantic import ValidationError

from shared.app.topology.model import Topology
from shared.idempotency import Destination, DestinationKind, WhenRefused
from tests.support.topology import SHOP_TOPOLOGY


def test_queues_are_read_with_their_limits() -> None:
    queue = Topology.read(SHOP_TOPOLOGY).queue("orders")
    assert queue.lock_duration == timedelta(minutes=1)
    assert queue.default_message_time_to_live == timedelta(days=7)
    assert queue.duplicate_detection_history_time_window == timedelta(minutes=10)


@pytest.mark.parametrize("queue", ["orders", "customers"])
def test_markers_outlive_a_message_that_is_resubmitted_at_the_last_moment(queue: str) -> None:
    """A duplicate can arrive 28 days late, so markers must last that long.

    It can spend 7 days in the queue and 14 days in the dead-letter queue. After an operator resubmits it, it can spend
    another 7 days in the queue.
    """
    assert Topology.read(SHOP_TOPOLOGY).queue(queue).retention().duration >= timedelta(days=28)


@pytest.mark.parametrize("subscription", ["notifications", "payments"])
def test_markers_outlive_every_duplicate_in_a_subscription(subscription: str) -> None:
    """The marker TTL is computed from the topic's message TTL and the subscription's time limit for resubmitting."""
    topic = Topology.read(SHOP_TOPOLOGY).topic("order-events")
    assert topic.retention(subscription).duration >= timedelta(days=28)


def test_a_queue_topic_or_event_hub_is_found_as_a_destination_by_name() -> None:
    topology = Topology.read(SHOP_TOPOLOGY)
    kinds = {"orders": DestinationKind.QUEUE, "order-events": DestinationKind.TOPIC}
    kinds |= {"customer-events": DestinationKind.EVENT_HUB}
    assert {name: topology.destination(name).kind for name in kinds} == kinds
    assert topology.destination("orders") == Destination("orders", DestinationKind.QUEUE)
    waiting = topology.destination("orders", WhenRefused.KEY_WAITS)
    assert waiting.when_refused is WhenRefused.KEY_WAITS


def test_an_ambiguous_or_unknown_destination_name_raises_lookup_error(tmp_path: Path) -> None:
    """An event hub can have the same name as a queue, because they are in different namespaces."""
    content = json.loads(SHOP_TOPOLOGY.read_text())
    content["eventHubs"]["orders"] = content["eventHubs"]["customer-events"]
    file = tmp_path / "topology.json"
    file.write_text(json.dumps(content))
    with pytest.raises(LookupError, match="2 queues, topics and event hubs named 'orders'"):
        Topology.read(file).destination("orders")
    with pytest.raises(LookupError, match="0 queues, topics and event hubs named 'order'"):
        Topology.read(file).destination("order")


def test_containers_are_read_with_their_partition_property() -> None:
    container = Topology.read(SHOP_TOPOLOGY).container("customers")
    assert (container.partition_key_path, container.partition_property) == ("/customerId", "customerId")


def test_the_error_for_an_unknown_name_lists_the_known_names() -> None:
    topology = Topology.read(SHOP_TOPOLOGY)
    with pytest.raises(LookupError, match=r"no queue 'order', only .*orders"):
        topology.queue("order")
    with pytest.raises(LookupError, match=r"no container 'order', only .*orders"):
        topology.container("order")
    with pytest.raises(LookupError, match=r"no topic 'order', only .*order-events"):
        topology.topic("order")
    with pytest.raises(LookupError, match=r"no subscription 'payment', only .*payments"):
        topology.topic("order-events").retention("payment")


def test_a_file_with_a_misspelt_setting_is_rejected(tmp_path: Path) -> None:
    content = json.loads(SHOP_TOPOLOGY.read_text())
    content["queues"]["orders"]["lockDurations"] = content["queues"]["orders"].pop("lockDuration")
    file = tmp_path / "topology.json"
    file.write_text(json.dumps(content))
    with pytest.raises(ValidationError, match="lockDurations"):
        Topology.read(file)
