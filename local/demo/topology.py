"""What the demo has to know of the shop's topology: how long things last, and where documents are."""

import json
from dataclasses import dataclass
from pathlib import Path

from local.service_bus.topology import parse_topology


@dataclass(frozen=True, slots=True)
class Topology:
    """The parts of topology.json that the demo needs."""

    consumer_groups: dict[str, tuple[str, ...]]
    """By event hub: the names of those who read it."""
    lock_seconds: float
    """After so long every lock that is held now has expired, in every queue and subscription."""
    window_seconds: float
    """After so long every queue has forgotten the ids it has seen."""
    database: str
    """Name."""
    partition_fields: dict[str, str]
    """By container name: the document's member that is the partition key."""


def read_topology(path: Path) -> Topology:
    """Raises OSError, ValueError, KeyError when the file is not there or not complete."""
    content = json.loads(path.read_text(encoding="utf-8"))
    entities = parse_topology(content)
    queues = entities.queues.values()
    read = [*queues, *(each.queue for topic in entities.topics.values() for each in topic.subscriptions.values())]
    windows = [window for queue in queues if (window := queue.entrance.detection_window) is not None]
    return Topology(
        consumer_groups={name: tuple(hub["consumerGroups"]) for name, hub in content["eventHubs"].items()},
        lock_seconds=max(queue.lock_duration for queue in read).total_seconds(),
        window_seconds=max(windows).total_seconds(),
        database=content["database"],
        partition_fields={
            name: container["partitionKeyPath"].removeprefix("/") for name, container in content["containers"].items()
        },
    )
