"""The queues, topics, event hubs and containers of the app, read from topology.json.

The same file configures the local broker and the deployment, so retention windows follow the limits that the broker
really has.
"""

import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from datetime import timedelta
from functools import cache
from pathlib import Path
from typing import Annotated, Any, ClassVar, Self

from pydantic import ConfigDict, Field, TypeAdapter
from pydantic.alias_generators import to_camel

from ..idempotency import Destination, DestinationKind, RetentionWindow, WhenRefused
from .json_reader import InvalidJson, read_json
from .topology_limits import (
    ByName,
    ConsumerGroups,
    DatabaseName,
    DetectionWindow,
    Duration,
    EventRetention,
    HubName,
    IndexedPath,
    LockDuration,
    MaxDeliveryCount,
    PartitionCount,
    PartitionKeyPath,
    QueueName,
    Rules,
    SubscriptionName,
    TableName,
    TimeToLive,
    covered,
)

_AS_WRITTEN = ConfigDict(alias_generator=to_camel, extra="forbid", strict=True)
_LOCK = timedelta(minutes=1)
_DELIVERIES = 10
_DETECTION = timedelta(minutes=10)
"""These three are the defaults of Service Bus."""
_LIFETIME = timedelta(days=7)
"""The longest retention of Event Hubs Standard. Also used for Service Bus, whose default is unlimited."""
_RESUBMISSION = timedelta(days=14)


@dataclass(frozen=True, slots=True, kw_only=True)
class Queue:
    """A Service Bus queue. Durations are ISO 8601 in the file, as Azure Resource Manager writes them."""

    __pydantic_config__: ClassVar[ConfigDict] = _AS_WRITTEN

    lock_duration: LockDuration = _LOCK
    """How long a delivery is locked before the broker delivers again, unless the lock is renewed."""
    max_delivery_count: MaxDeliveryCount = _DELIVERIES
    """Deliveries before the broker dead-letters by itself."""
    default_message_time_to_live: TimeToLive = _LIFETIME
    """How long a message waits to be taken."""
    duplicate_detection_history_time_window: DetectionWindow = _DETECTION
    """How long the broker drops messages that are sent again with the same id."""
    dead_letter_resubmission_allowance: Duration = _RESUBMISSION
    """How long operators may send a dead-lettered message again. Ours, not the broker's."""
    requires_session: bool = False
    """Whether every message names its session, and those of a session are delivered one after the other. Decided when
    a queue is made."""

    def retention(self) -> RetentionWindow:
        """How long a marker must live to outlast every copy of a message."""
        return RetentionWindow.covering(
            lock_duration=self.lock_duration,
            max_deliveries=self.max_delivery_count,
            message_ttl=self.default_message_time_to_live,
            duplicate_detection_window=self.duplicate_detection_history_time_window,
            resubmission_allowance=self.dead_letter_resubmission_allowance,
        )


@dataclass(frozen=True, slots=True, kw_only=True)
class CorrelationFilter:
    """Takes a message whose properties are just these."""

    __pydantic_config__: ClassVar[ConfigDict] = _AS_WRITTEN

    label: Annotated[str, Field(min_length=1)]
    """What the message is: `OutboxMessage.subject`."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Rule:
    """Lets messages into a subscription."""

    __pydantic_config__: ClassVar[ConfigDict] = _AS_WRITTEN

    correlation_filter: CorrelationFilter
    """Which."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Subscription:
    """One reader of a topic, with a copy of each message of its own."""

    __pydantic_config__: ClassVar[ConfigDict] = _AS_WRITTEN

    lock_duration: LockDuration = _LOCK
    """As of a queue."""
    max_delivery_count: MaxDeliveryCount = _DELIVERIES
    """As of a queue."""
    dead_letter_resubmission_allowance: Duration = _RESUBMISSION
    """As of a queue."""
    rules: Rules[Rule] = field(default_factory=dict)
    """By name. A message is delivered once if any rule matches. Without rules, every message is delivered."""
    requires_session: bool = False
    """As of a queue."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Topic:
    """A Service Bus topic."""

    __pydantic_config__: ClassVar[ConfigDict] = _AS_WRITTEN

    default_message_time_to_live: TimeToLive = _LIFETIME
    """How long a message waits in each subscription to be taken."""
    duplicate_detection_history_time_window: DetectionWindow = _DETECTION
    """As of a queue."""
    subscriptions: ByName[SubscriptionName, Subscription] = field(default_factory=dict)
    """By name."""

    def retention(self, subscription: str) -> RetentionWindow:
        """How long a marker must live to outlast every copy that this subscription gets. Raises `LookupError`."""
        if subscription not in self.subscriptions:
            raise LookupError(f"topology.json has no subscription {subscription!r}, only {sorted(self.subscriptions)}.")
        reader = self.subscriptions[subscription]
        return RetentionWindow.covering(
            lock_duration=reader.lock_duration,
            max_deliveries=reader.max_delivery_count,
            message_ttl=self.default_message_time_to_live,
            duplicate_detection_window=self.duplicate_detection_history_time_window,
            resubmission_allowance=reader.dead_letter_resubmission_allowance,
        )

    def retentions(self) -> Sequence[RetentionWindow]:
        """Of all subscriptions."""
        return [self.retention(name) for name in self.subscriptions]


@dataclass(frozen=True, slots=True, kw_only=True)
class EventHub:
    """An event hub."""

    __pydantic_config__: ClassVar[ConfigDict] = _AS_WRITTEN

    partition_count: PartitionCount = 4
    """How many ordered streams it has; cannot be changed later below the Premium tier."""
    message_retention: EventRetention = _LIFETIME
    """How long an event can be read, and read again."""
    parked_event_resubmission_allowance: Duration = _RESUBMISSION
    """How long operators may send a parked event again. Ours, not the broker's."""
    consumer_groups: ConsumerGroups = ()
    """Those that the app reads through; none for a hub that it only publishes to."""

    def retention(self) -> RetentionWindow:
        """How long a marker must live to outlast every reading of an event."""
        return RetentionWindow.covering_stream(
            event_retention=self.message_retention, resubmission_allowance=self.parked_event_resubmission_allowance
        )


@dataclass(frozen=True, slots=True, kw_only=True)
class Container:
    """A Cosmos DB container."""

    __pydantic_config__: ClassVar[ConfigDict] = _AS_WRITTEN

    partition_key_path: PartitionKeyPath
    """`/orderId`, `/hotel/code`, `/hotelId:number`, or `/tenantId,/userId` for a hierarchical key."""
    indexed_paths: tuple[IndexedPath, ...] = ()
    """Index paths such as `/unsent/?`. Each adds to the cost of a write. Ids and partition keys are always indexed."""

    @property
    def partition_property(self) -> str:
        """The property's name."""
        return self.partition_key_path.removeprefix("/")


@dataclass(frozen=True, slots=True, kw_only=True)
class Table:
    """A table in the app's storage account."""

    __pydantic_config__: ClassVar[ConfigDict] = _AS_WRITTEN

    partition_key_path: PartitionKeyPath
    """As of a container."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Topology:
    """All of it."""

    __pydantic_config__: ClassVar[ConfigDict] = _AS_WRITTEN

    queues: ByName[QueueName, Annotated[Queue, covered(Queue.retention)]] = field(default_factory=dict)
    """By name."""
    topics: ByName[QueueName, Annotated[Topic, covered(Topic.retentions)]] = field(default_factory=dict)
    """Topics by name. A topic and a queue cannot share a name."""
    event_hubs: ByName[HubName, Annotated[EventHub, covered(EventHub.retention)]] = field(default_factory=dict)
    """By name."""
    database: DatabaseName = ""
    """The Cosmos DB database of all containers; empty if the file leaves it to the app."""
    containers: dict[DatabaseName, Container] = field(default_factory=dict)
    """By name."""
    tables: ByName[TableName, Table] = field(default_factory=dict)
    """By name."""
    lease_container: DatabaseName = "leases"
    """Where the host stores its change feed checkpoints."""
    deployment: dict[str, Any] = field(default_factory=dict)
    """Input for the Bicep templates. The app ignores it."""

    def __post_init__(self) -> None:
        queues = {name.casefold() for name in self.queues}
        if both := sorted(name for name in self.topics if name.casefold() in queues):
            raise ValueError(f"A queue and a topic cannot share a name: {both}. Rename one.")
        if both := sorted(self.tables.keys() & self.containers.keys()):
            raise ValueError(
                f"{both[0]!r} is both a table and a container. Documents and markers do not move between them. "
                "Rename one, or remove the old entry from topology.json."
            )
        if self.lease_container in self.containers:
            raise ValueError(
                f"The lease container {self.lease_container!r} is also a data container. Choose another name."
            )

    @classmethod
    def read(cls, path: Path) -> Self:
        """Read the file. Raises pydantic's `ValidationError`, which lists every setting that Azure would not accept."""
        content = path.read_bytes()
        try:
            return cls.from_json(read_json(content.decode(json.detect_encoding(content)).encode(), quote_names=True))
        except (InvalidJson, UnicodeError) as error:
            raise ValueError(f"{path}: {error}") from None

    @classmethod
    def from_json(cls, content: object) -> Self:
        """Validate the parsed content of a topology file. Raises `ValueError`."""
        topology: Self = _adapter().validate_json(json.dumps(content))
        return topology

    def to_json(self) -> dict[str, Any]:
        """The content of an equivalent topology file, with every default written out."""
        unset = {name for name in ("database", "tables", "deployment") if not getattr(self, name)}
        return dict(_adapter().dump_python(self, mode="json", by_alias=True, exclude=unset))

    def queue(self, name: str) -> Queue:
        """A queue by name. Raises `LookupError`."""
        if name not in self.queues:
            raise LookupError(f"topology.json has no queue {name!r}, only {sorted(self.queues)}.")
        return self.queues[name]

    def topic(self, name: str) -> Topic:
        """A topic by name. Raises `LookupError`."""
        if name not in self.topics:
            raise LookupError(f"topology.json has no topic {name!r}, only {sorted(self.topics)}.")
        return self.topics[name]

    def event_hub(self, name: str) -> EventHub:
        """An event hub by name. Raises `LookupError`."""
        if name not in self.event_hubs:
            raise LookupError(f"topology.json has no event hub {name!r}, only {sorted(self.event_hubs)}.")
        return self.event_hubs[name]

    def container(self, name: str) -> Container:
        """A container by name. Raises `LookupError`."""
        if name not in self.containers:
            raise LookupError(f"topology.json has no container {name!r}, only {sorted(self.containers)}.")
        return self.containers[name]

    def indexes(self, name: str, path: str) -> bool:
        """Whether a container indexes a path. A table indexes none."""
        return name not in self.tables and path in self.container(name).indexed_paths

    def destination(self, name: str, when_refused: WhenRefused = WhenRefused.PARK) -> Destination:
        """A queue, topic or event hub to publish to. Raises `LookupError` if the name is unknown or ambiguous."""
        kinds: dict[DestinationKind, Mapping[str, object]] = {
            DestinationKind.QUEUE: self.queues,
            DestinationKind.TOPIC: self.topics,
            DestinationKind.EVENT_HUB: self.event_hubs,
        }
        found = [kind for kind, named in kinds.items() if name in named]
        if len(found) != 1:
            raise LookupError(f"topology.json has {len(found)} queues, topics and event hubs named {name!r}.")
        return Destination(name, found[0], self.requires_session(name, found[0]), when_refused)

    def requires_session(self, name: str, kind: DestinationKind) -> bool:
        """Whether a message without a session id could reach no reader of this destination."""
        if kind is DestinationKind.TOPIC:
            subscriptions = self.topic(name).subscriptions.values()
            return bool(subscriptions) and all(each.requires_session for each in subscriptions)
        return kind is DestinationKind.QUEUE and self.queue(name).requires_session


@cache
def _adapter() -> TypeAdapter[Any]:
    return TypeAdapter(Topology)
