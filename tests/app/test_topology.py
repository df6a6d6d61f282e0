"""The reader of topology.json."""

import json
from datetime import timedelta
from pathlib import Path

import pytest
from pydantic import ValidationError

from shared.idempotency import Destination, DestinationKind, WhenRefused
from shared.topology import Topology

FILE = Path(__file__).parents[2] / "topology.json"


def test_queues_are_read_with_their_limits() -> None:
    """Durations are ISO 8601."""
    queue = Topology.read(FILE).queue("orders")
    assert queue.lock_duration == timedelta(minutes=1)
    assert queue.default_message_time_to_live == timedelta(days=7)
    assert queue.duplicate_detection_history_time_window == timedelta(minutes=10)


@pytest.mark.parametrize("queue", ["orders", "customers"])
def test_markers_outlive_a_message_that_is_resubmitted_at_the_last_moment(queue: str) -> None:
    """A message waits 7 days, may be resubmitted for 14 more, and then waits 7 days again."""
    assert Topology.read(FILE).queue(queue).retention().duration >= timedelta(days=28)


@pytest.mark.parametrize("subscription", ["notifications", "payments"])
def test_markers_outlive_the_copies_of_a_subscription(subscription: str) -> None:
    """As of a queue: the topic says how long a message waits, the subscription how long it may be resubmitted."""
    topic = Topology.read(FILE).topic("order-events")
    assert topic.retention(subscription).duration >= timedelta(days=28)


def test_a_destination_is_found_by_its_name() -> None:
    """Whatever it is."""
    topology = Topology.read(FILE)
    kinds = {"orders": DestinationKind.QUEUE, "order-events": DestinationKind.TOPIC}
    kinds |= {"customer-events": DestinationKind.EVENT_HUB}
    assert {name: topology.destination(name).kind for name in kinds} == kinds
    assert topology.destination("orders") == Destination("orders", DestinationKind.QUEUE)
    waiting = topology.destination("orders", WhenRefused.KEY_WAITS)
    assert waiting.when_refused is WhenRefused.KEY_WAITS


def test_a_destination_is_one_and_not_two(tmp_path: Path) -> None:
    """A hub may have the name of a queue: it is in another namespace. Which is meant, nobody could tell."""
    members = json.loads(FILE.read_text())
    members["eventHubs"]["orders"] = members["eventHubs"]["customer-events"]
    file = tmp_path / "topology.json"
    file.write_text(json.dumps(members))
    with pytest.raises(LookupError, match="2 queues, topics and event hubs named 'orders'"):
        Topology.read(file).destination("orders")
    with pytest.raises(LookupError, match="0 queues, topics and event hubs named 'order'"):
        Topology.read(file).destination("order")


def test_containers_are_read_with_their_partition_property() -> None:
    """The path as the database wants it, the property as the store writes it."""
    container = Topology.read(FILE).container("customers")
    assert (container.partition_key_path, container.partition_property) == ("/customerId", "customerId")


def test_what_is_not_there_is_said_with_what_is() -> None:
    """A misspelt name is found by reading the error."""
    topology = Topology.read(FILE)
    with pytest.raises(LookupError, match=r"no queue 'order', only .*orders"):
        topology.queue("order")
    with pytest.raises(LookupError, match=r"no container 'order', only .*orders"):
        topology.container("order")
    with pytest.raises(LookupError, match=r"no topic 'order', only .*order-events"):
        topology.topic("order")
    with pytest.raises(LookupError, match=r"no subscription 'payment', only .*payments"):
        topology.topic("order-events").retention("payment")


def test_a_file_with_a_misspelt_member_is_refused(tmp_path: Path) -> None:
    """A limit that nobody reads would be a limit that does not hold."""
    members = json.loads(FILE.read_text())
    members["queues"]["orders"]["lockDurations"] = members["queues"]["orders"].pop("lockDuration")
    file = tmp_path / "topology.json"
    file.write_text(json.dumps(members))
    with pytest.raises(ValidationError, match="lockDurations"):
        Topology.read(file)
