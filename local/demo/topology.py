"""What the demo needs to know of the sample's topology.json."""

import json

from local.service_bus.topology import parse_topology
from local.stack.supervisor import TOPOLOGY

CLOCK_MARGIN_SECONDS = 1.0


class Topology:
    def __init__(self) -> None:
        content = json.loads(TOPOLOGY.read_text(encoding="utf-8"))
        self.database: str = content["database"]
        self.partition_fields: dict[str, str] = {
            name: container["partitionKeyPath"].removeprefix("/") for name, container in content["containers"].items()
        }
        self.consumer_groups = {name: len(hub["consumerGroups"]) for name, hub in content["eventHubs"].items()}

        entities = parse_topology(content)
        queues = list(entities.queues.values())
        subscriptions = [each.queue for topic in entities.topics.values() for each in topic.subscriptions.values()]
        longest_lock = max(each.lock_duration for each in queues + subscriptions)
        longest_window = max(filter(None, (queue.entrance.detection_window for queue in queues)))
        self.past_locks = longest_lock.total_seconds() + CLOCK_MARGIN_SECONDS
        """The seconds after which every lock has expired."""
        self.past_duplicate_detection = longest_window.total_seconds() + CLOCK_MARGIN_SECONDS
        """The seconds after which every queue has forgotten its message ids."""
