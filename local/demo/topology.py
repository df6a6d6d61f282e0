"""What the demo needs to know of the sample's topology.json, to which the app's owner may have added entities."""

import json
from datetime import timedelta

from local.service_bus.topology import parse_topology
from local.stack.supervisor import TOPOLOGY

QUEUES = ("orders", "customers", "order-steps")
SUBSCRIPTIONS = ("order-events/notifications", "order-events/payments")
CONTAINERS = ("orders", "customers", "stock", "warehouses", "prices")
CLOCK_MARGIN_SECONDS = 1.0


class Topology:
    def __init__(self) -> None:
        content = json.loads(TOPOLOGY.read_text(encoding="utf-8"))
        self.database: str = content["database"]
        self.partition_fields: dict[str, str] = {
            name: container["partitionKeyPath"].removeprefix("/")
            for name, container in content["containers"].items()
            if name in CONTAINERS
        }
        self.consumer_groups = {
            name: len(hub.get("consumerGroups", ["$Default"])) for name, hub in content["eventHubs"].items()
        }

        entities = parse_topology(content)
        queues = list(entities.queues.values())
        subscriptions = [each.queue for topic in entities.topics.values() for each in topic.subscriptions.values()]
        longest_lock = max(each.lock_duration for each in queues + subscriptions)
        self.past_locks = longest_lock.total_seconds() + CLOCK_MARGIN_SECONDS
        """The seconds after which every lock has expired."""
        self.detection_windows = {
            name: queue.entrance.detection_window or timedelta() for name, queue in entities.queues.items()
        }
        """By queue. It is zero if duplicate detection is off."""

    def past_duplicate_detection(self, *queues: str) -> float:
        """The seconds after which these queues have forgotten their message ids."""
        return max(self.detection_windows[queue] for queue in queues).total_seconds() + CLOCK_MARGIN_SECONDS
