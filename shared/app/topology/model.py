"""Models topology.json, which lists the app's queues, topics, event hubs and containers.

The same file configures the local broker and the deployment, so marker TTLs are calculated from the settings that the
broker really has.
"""

import json
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import timedelta
from functools import cache, partial
from pathlib import Path
from typing import Annotated, Any, ClassVar, Literal, Self

from pydantic import ConfigDict, TypeAdapter

from ...idempotency import Destination, DestinationKind, RetentionWindow, WhenRefused
from ..messages.json_reader import InvalidJson, read_json_file
from .limits import (
    FILE_FORMAT,
    ByName,
    ConsumerGroups,
    DatabaseName,
    DetectionWindow,
    Duration,
    EventRetention,
    HubName,
    IndexedPath,
    ItemTtl,
    LockDuration,
    MaxDeliveryCount,
    PartitionCount,
    PartitionKeyPath,
    QueueName,
    RuleName,
    SubscriptionName,
    TableName,
    TimeToLive,
    covered,
)
from .rules import Rule as Rule

_DEFAULT_LOCK = timedelta(minutes=1)
_DEFAULT_MAX_DELIVERIES = 10
_DEFAULT_DETECTION_WINDOW = timedelta(minutes=10)
"""The lock duration, delivery count and duplicate detection window above are the Service Bus defaults."""
_DEFAULT_TTL = timedelta(days=7)
"""The default message TTL and event retention. Seven days is the maximum retention of Event Hubs Standard. Queues
and topics get the same default, although Azure's own default TTL for them is unlimited."""
_DEFAULT_RESUBMISSION = timedelta(days=14)


@dataclass(frozen=True, slots=True, kw_only=True)
class Queue:
    """A Service Bus queue. Durations are ISO 8601 in the file, as Azure Resource Manager writes them."""

    __pydantic_config__: ClassVar[ConfigDict] = FILE_FORMAT

    lock_duration: LockDuration = _DEFAULT_LOCK
    """How long a delivered message stays locked. Unless the lock is renewed, the broker then redelivers it."""
    max_delivery_count: MaxDeliveryCount = _DEFAULT_MAX_DELIVERIES
    """The number of deliveries after which the broker dead-letters a message."""
    default_message_time_to_live: TimeToLive = _DEFAULT_TTL
    """How long a message can stay in the queue before it expires."""
    duplicate_detection_history_time_window: DetectionWindow | None = _DEFAULT_DETECTION_WINDOW
    """How long Service Bus drops later messages with the same id. None means that duplicate detection is off."""
    dead_letter_resubmission_allowance: Duration = _DEFAULT_RESUBMISSION
    """How long operators have to resubmit a dead-lettered message.

    This is not an Azure setting. The library adds this time to the TTL of the deduplication markers.
    """
    requires_session: bool = False
    """Whether the queue uses sessions: every message needs a session id, and each session is delivered in order.

    This cannot be changed after the queue is created.
    """
    dead_lettering_on_message_expiration: bool | None = None
    """False if the broker drops expired messages. Otherwise it dead-letters them."""

    def retention(self) -> RetentionWindow:
        """Return how long to keep markers so that they outlive the last possible duplicate from this queue."""
        return _retention(self, self.default_message_time_to_live, self.duplicate_detection_history_time_window)


@dataclass(frozen=True, slots=True, kw_only=True)
class Subscription:
    """A subscription of a Service Bus topic. See `Queue` for the settings that the two have in common."""

    __pydantic_config__: ClassVar[ConfigDict] = FILE_FORMAT

    lock_duration: LockDuration = _DEFAULT_LOCK
    max_delivery_count: MaxDeliveryCount = _DEFAULT_MAX_DELIVERIES
    dead_letter_resubmission_allowance: Duration = _DEFAULT_RESUBMISSION
    rules: ByName[RuleName, Rule] = field(default_factory=dict)
    """The rules by name. A message is delivered once if any rule matches. Without rules, every message is delivered."""
    requires_session: bool = False
    default_message_time_to_live: TimeToLive | None = None
    """It applies only if it is shorter than that of the topic."""
    dead_lettering_on_message_expiration: bool | None = None

    @property
    def selected_subjects(self) -> Sequence[str | None]:
        """The values of a message's subject that the rules select. It is empty unless they all select by subject."""
        by_rule = [rule.selected_subjects for rule in self.rules.values()]
        return [subject for subjects in by_rule for subject in subjects] if all(by_rule) else []

    @property
    def subjects(self) -> Sequence[str]:
        """Like `selected_subjects`, but the rule for messages without a subject does not count."""
        return [subject for subject in self.selected_subjects if subject]


def _retention(reader: Queue | Subscription, time_to_live: timedelta, window: timedelta | None) -> RetentionWindow:
    """No marker can outlive an unlimited time to live. Such an entity gets the retention of the default one."""
    covering = partial(
        RetentionWindow.covering,
        lock_duration=reader.lock_duration,
        max_deliveries=reader.max_delivery_count,
        duplicate_detection_window=window or timedelta(),
        resubmission_allowance=reader.dead_letter_resubmission_allowance,
    )
    with suppress(ValueError):
        return covering(message_ttl=time_to_live)
    return covering(message_ttl=_DEFAULT_TTL)


@dataclass(frozen=True, slots=True, kw_only=True)
class Topic:
    """The settings of a Service Bus topic and its subscriptions in topology.json."""

    __pydantic_config__: ClassVar[ConfigDict] = FILE_FORMAT

    default_message_time_to_live: TimeToLive = _DEFAULT_TTL
    """How long a message can stay in a subscription before it expires."""
    duplicate_detection_history_time_window: DetectionWindow | None = _DEFAULT_DETECTION_WINDOW
    """How long Service Bus drops later messages with the same id. None means that duplicate detection is off."""
    subscriptions: ByName[SubscriptionName, Subscription] = field(default_factory=dict)
    readers_that_skip_copies: tuple[str, ...] | None = None
    """The subscriptions that skip an operator's copies, or `*` for all of them. This is not an Azure setting."""

    def retention(self, subscription: str) -> RetentionWindow:
        """Return how long to keep markers for a subscription. Raises `LookupError` for an unknown name."""
        if subscription not in self.subscriptions:
            raise LookupError(f"topology.json has no subscription {subscription!r}, only {sorted(self.subscriptions)}.")
        window = self.duplicate_detection_history_time_window
        return _retention(self.subscriptions[subscription], self.time_to_live(subscription), window)

    def time_to_live(self, subscription: str) -> timedelta:
        """Return how long a message can stay in a subscription: the shorter of its own and the topic's limit."""
        own = self.subscriptions[subscription].default_message_time_to_live
        return min(self.default_message_time_to_live, own or timedelta.max)

    @property
    def subjects(self) -> tuple[str, ...]:
        """The subjects that the subscriptions select. It is empty unless they all select by subject."""
        by_subscription = [subscription.subjects for subscription in self.subscriptions.values()]
        return tuple(sorted(set().union(*by_subscription))) if all(by_subscription) else ()

    def retentions(self) -> Sequence[RetentionWindow]:
        """Return the marker TTL of each subscription."""
        return [self.retention(name) for name in self.subscriptions]


@dataclass(frozen=True, slots=True, kw_only=True)
class EventHub:
    __pydantic_config__: ClassVar[ConfigDict] = FILE_FORMAT

    partition_count: PartitionCount = 4
    """The number of partitions. Below the Premium tier, it cannot be changed after the event hub is created."""
    message_retention: EventRetention = _DEFAULT_TTL
    """How long the event hub keeps an event. Consumers can read it again during that time."""
    parked_event_resubmission_allowance: Duration = _DEFAULT_RESUBMISSION
    """How long operators have to resubmit a failed (parked) event.

    This is not an Azure setting. The library adds this time to the TTL of the deduplication markers.
    """
    consumer_groups: ConsumerGroups = ()
    """The consumer groups that the app reads from. Empty if the app only publishes to this event hub."""
    readers_that_skip_copies: tuple[str, ...] | None = None
    """The consumer groups that skip an operator's copies, or `*` for all of them. This is not an Azure setting."""

    def retention(self) -> RetentionWindow:
        """Return the TTL of deduplication markers. It lasts as long as an event can be reread or resubmitted."""
        return RetentionWindow.covering_stream(
            event_retention=self.message_retention, resubmission_allowance=self.parked_event_resubmission_allowance
        )


@dataclass(frozen=True, slots=True, kw_only=True)
class Container:
    """The partition key and index settings of a Cosmos DB container in topology.json."""

    __pydantic_config__: ClassVar[ConfigDict] = FILE_FORMAT

    partition_key_path: PartitionKeyPath
    """The partition key path, such as `/orderId`, `/hotel/code`, `/hotelId:number` (a numeric key) or
    `/tenantId,/userId` (a hierarchical key)."""
    indexed_paths: tuple[IndexedPath, ...] = ()
    """The document paths that Cosmos DB indexes, such as `/unsent/?`.

    Each one makes writes cost more request units. Ids and partition keys are always indexed.
    """
    default_ttl: ItemTtl | None = None
    """The seconds after which a business document without a `ttl` of its own expires. None means never."""

    @property
    def partition_property(self) -> str:
        """The partition key path without its leading slash."""
        return self.partition_key_path.removeprefix("/")


@dataclass(frozen=True, slots=True, kw_only=True)
class Table:
    """A table in the app's storage account."""

    __pydantic_config__: ClassVar[ConfigDict] = FILE_FORMAT

    partition_key_path: PartitionKeyPath
    """The path of the field that is used as the partition key, in the format of `Container.partition_key_path`."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Topology:
    """The app's Azure resources and their settings, as topology.json describes them. Each dict is keyed by name."""

    __pydantic_config__: ClassVar[ConfigDict] = FILE_FORMAT

    queues: ByName[QueueName, Annotated[Queue, covered(Queue.retention)]] = field(default_factory=dict)
    topics: ByName[QueueName, Annotated[Topic, covered(Topic.retentions)]] = field(default_factory=dict)
    """The Service Bus topics. A topic cannot have the same name as a queue."""
    event_hubs: ByName[HubName, Annotated[EventHub, covered(EventHub.retention)]] = field(default_factory=dict)
    database: DatabaseName = ""
    """The Cosmos DB database of all containers. Empty if the name is given only in `IdempotentApp(database=...)`."""
    containers: dict[DatabaseName, Container] = field(default_factory=dict)
    tables: ByName[TableName, Table] = field(default_factory=dict)
    lease_container: DatabaseName = "leases"
    """The container in which the Functions host stores its change feed checkpoints."""
    service_bus_tier: Literal["Basic", "Standard", "Premium"] | None = None
    event_hubs_tier: Literal["Basic", "Standard", "Premium", "Dedicated"] | None = None
    """The tier that each namespace has. It sets the limits of its entities and of `publish`, and Bicep deploys it."""
    deployment: dict[str, Any] = field(default_factory=dict)
    """Input for the Bicep templates, and the record of the consumers' keys. The app ignores it."""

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
                f"The container {self.lease_container!r} holds the leases of the change feed, so it cannot also be a "
                "data container. Choose another name."
            )

    @classmethod
    def read(cls, path: Path) -> Self:
        """Read the file. Raises pydantic's `ValidationError`, which lists every setting that Azure would not accept."""
        try:
            return cls.from_json(read_json_file(path.read_bytes()))
        except InvalidJson as error:
            raise ValueError(f"{path}: {error}") from None

    @classmethod
    def from_json(cls, content: object) -> Self:
        """Validate the parsed content of a topology file. Raises `ValueError`."""
        topology: Self = _adapter().validate_json(json.dumps(content))
        return topology

    def to_json(self) -> dict[str, Any]:
        """Return the content of an equivalent topology file, with every default written out."""
        unset = {name for name in ("database", "tables", "deployment") if not getattr(self, name)}
        content = dict(_adapter().dump_python(self, mode="json", by_alias=True, exclude=unset, exclude_none=True))
        for entry in (*content["queues"].values(), *content["topics"].values()):
            entry.setdefault("duplicateDetectionHistoryTimeWindow", None)  # Leaving it out would turn detection on.
        return content

    def queue(self, name: str) -> Queue:
        """Return the queue with this name. Raises `LookupError` if there is none."""
        if name not in self.queues:
            raise LookupError(f"topology.json has no queue {name!r}, only {sorted(self.queues)}.")
        return self.queues[name]

    def topic(self, name: str) -> Topic:
        """Return the topic with this name. Raises `LookupError` if there is none."""
        if name not in self.topics:
            raise LookupError(f"topology.json has no topic {name!r}, only {sorted(self.topics)}.")
        return self.topics[name]

    def event_hub(self, name: str) -> EventHub:
        """Return the event hub with this name. Raises `LookupError` if there is none."""
        if name not in self.event_hubs:
            raise LookupError(f"topology.json has no event hub {name!r}, only {sorted(self.event_hubs)}.")
        return self.event_hubs[name]

    def container(self, name: str) -> Container:
        """Return the container with this name. Raises `LookupError` if there is none."""
        if name not in self.containers:
            raise LookupError(f"topology.json has no container {name!r}, only {sorted(self.containers)}.")
        return self.containers[name]

    def indexes(self, name: str, path: str) -> bool:
        """Return whether the container `name` indexes `path`. Always False for a table."""
        return name in self.containers and path in self.containers[name].indexed_paths

    def destination(self, name: str, when_refused: WhenRefused = WhenRefused.PARK) -> Destination:
        """Return a queue, topic or event hub to publish to. Raises `LookupError` for an unknown or ambiguous name."""
        kinds: dict[DestinationKind, Mapping[str, object]] = {
            DestinationKind.QUEUE: self.queues,
            DestinationKind.TOPIC: self.topics,
            DestinationKind.EVENT_HUB: self.event_hubs,
        }
        found = [kind for kind, named in kinds.items() if name in named]
        if len(found) != 1:
            raise LookupError(f"topology.json has {len(found)} queues, topics and event hubs named {name!r}.")
        return Destination(
            name, found[0], self.requires_session(name, found[0]), when_refused, tier=self.tier(found[0])
        )

    def tier(self, kind: DestinationKind) -> str | None:
        """Return the declared tier of the namespace that holds entities of this kind."""
        return self.event_hubs_tier if kind is DestinationKind.EVENT_HUB else self.service_bus_tier

    def requires_session(self, name: str, kind: DestinationKind) -> bool:
        """Return whether messages sent to this destination need a session id.

        They do if it is a queue that uses sessions, or a topic whose subscriptions all use sessions.
        """
        if kind is DestinationKind.TOPIC:
            subscriptions = self.topic(name).subscriptions.values()
            return bool(subscriptions) and all(each.requires_session for each in subscriptions)
        return kind is DestinationKind.QUEUE and self.queue(name).requires_session

    def has_session_subscription(self, topic: str) -> bool:
        """Return whether any of a topic's subscriptions uses sessions."""
        return any(subscription.requires_session for subscription in self.topic(topic).subscriptions.values())


@cache
def _adapter() -> TypeAdapter[Any]:
    return TypeAdapter(Topology)
