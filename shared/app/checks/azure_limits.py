"""Finds what Azure would refuse in a topology whose entries are each valid: tier limits, and names that collide.

The limits are from Microsoft Learn: "Service Bus quotas", "Azure Event Hubs quotas and limits" and "Azure Cosmos DB
service quotas". A limit that grows with a namespace's units is given for the largest namespace.
"""

from collections import Counter
from collections.abc import Iterator
from datetime import timedelta
from typing import NamedTuple

from ..declarations.declarations import Declarations
from ..topology.model import Queue, Topic, Topology


class _HubLimits(NamedTuple):
    hubs: int
    partitions: int
    consumer_groups: int
    retention_days: int


_HUB_LIMITS = {
    "Basic": _HubLimits(hubs=10, partitions=32, consumer_groups=1, retention_days=1),
    "Standard": _HubLimits(hubs=10, partitions=32, consumer_groups=20, retention_days=7),
    "Premium": _HubLimits(hubs=1600, partitions=100, consumer_groups=100, retention_days=90),
    "Dedicated": _HubLimits(hubs=1000, partitions=1024, consumer_groups=1000, retention_days=90),
}
_MAX_QUEUES_AND_TOPICS = {"Basic": 10_000, "Standard": 10_000, "Premium": 16_000}
_MAX_BASIC_TTL = timedelta(days=14)
_MAX_SUBSCRIPTIONS = 2000
_MAX_SQL_FILTERS = 2000
_MAX_CONTAINERS = 500


def deployment_problems(declarations: Declarations) -> list[str]:
    """Describe each rule of Azure that the app's resources break. A namespace without a declared tier is Standard."""
    topology = declarations.topology
    return [*_service_bus(topology), *_event_hubs(topology), *_cosmos(declarations), *_connections(declarations)]


def _service_bus(topology: Topology) -> Iterator[str]:
    tier = topology.service_bus_tier or "Standard"
    if (count := len(topology.queues) + len(topology.topics)) > (most := _MAX_QUEUES_AND_TOPICS[tier]):
        yield f"Service Bus {tier} allows {most} queues and topics in a namespace, but the app has {count}. Use fewer."
    for name, topic in topology.topics.items():
        yield from (f"topics.{name}: {problem}" for problem in _topic(topic, tier))
    for name, queue in topology.queues.items() if tier == "Basic" else ():
        yield from (
            f"queues.{name}: Service Bus Basic {problem}, or raise serviceBusTier." for problem in _basic(queue)
        )


def _topic(topic: Topic, tier: str) -> Iterator[str]:
    if tier == "Basic":
        yield "Service Bus Basic has no topics. Use a queue, or raise serviceBusTier."
    if len(topic.subscriptions) > _MAX_SUBSCRIPTIONS:
        yield f"Service Bus allows {_MAX_SUBSCRIPTIONS} subscriptions on a topic. Use another topic."
    rules = [rule for subscription in topic.subscriptions.values() for rule in subscription.rules.values()]
    if sum(rule.sql_expression is not None for rule in rules) > _MAX_SQL_FILTERS:
        yield f"Service Bus allows {_MAX_SQL_FILTERS} SQL filters on a topic. Use correlation filters."


def _basic(queue: Queue) -> Iterator[str]:
    if queue.duplicate_detection_history_time_window:
        yield "has no duplicate detection. Set duplicateDetectionHistoryTimeWindow to null"
    if queue.requires_session:
        yield "has no sessions. Remove requiresSession"
    if queue.default_message_time_to_live > _MAX_BASIC_TTL:
        yield f"keeps a message for at most {_MAX_BASIC_TTL.days} days. Lower defaultMessageTimeToLive"


def _event_hubs(topology: Topology) -> Iterator[str]:
    tier = topology.event_hubs_tier or "Standard"
    limits = _HUB_LIMITS[tier]
    amounts: list[tuple[str, float, int, str]] = [
        ("eventHubs", len(topology.event_hubs), limits.hubs, "event hubs in a namespace")
    ]
    for name, hub in topology.event_hubs.items():
        groups, days = {"$Default", *hub.consumer_groups}, hub.message_retention / timedelta(days=1)
        amounts += [
            (f"eventHubs.{name}.partitionCount", hub.partition_count, limits.partitions, "partitions"),
            (f"eventHubs.{name}.consumerGroups", len(groups), limits.consumer_groups, "groups including $Default"),
            (f"eventHubs.{name}.messageRetention", days, limits.retention_days, "days of retention"),
        ]
    for path, amount, most, what in amounts:
        if amount > most:
            yield (
                f"{path}: Event Hubs {tier} allows {most} {what}, not {amount:g}. "
                "Use fewer, or set eventHubsTier in topology.json to a tier that allows it."
            )


def _cosmos(declarations: Declarations) -> Iterator[str]:
    topology = declarations.topology
    names = [*topology.containers, *([topology.lease_container] if declarations.relay_functions else [])]
    counts = Counter(name.casefold() for name in names)
    if alike := sorted(name for name in names if counts[name.casefold()] > 1):
        yield f"The containers {alike} differ only in case, which Azure Resource Manager ignores. Rename one."
    if len(names) > _MAX_CONTAINERS:
        yield f"A Cosmos DB account allows {_MAX_CONTAINERS} containers, but the app has {len(names)}. Use fewer."


def _connections(declarations: Declarations) -> Iterator[str]:
    topology, names = declarations.topology, declarations.connections
    uses_both = (topology.queues or topology.topics) and topology.event_hubs
    if uses_both and names.service_bus.casefold() == names.event_hubs.casefold():
        yield (
            f"Service Bus and Event Hubs share the connection name {names.service_bus!r}, but a connection names one "
            "namespace, whatever its letter case. Give each its own name in Connections(...)."
        )
