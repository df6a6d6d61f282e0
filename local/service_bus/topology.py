"""Reads which queues, topics and subscriptions exist, and checks them against the limits of the real service.

Source of the limits: Microsoft, "Service Bus quotas" and "Duplicate detection". Members are named as Azure Resource
Manager names them.
"""

from collections.abc import Mapping
from dataclasses import dataclass, replace
from datetime import timedelta
from typing import Any

from ..broker import InvalidRequest, Members, TopologyError, entities
from .filters import (
    DEFAULT_RULE,
    CorrelationFilter,
    Filter,
    FilterInvalid,
    Rules,
    SystemProperty,
    TrueFilter,
    sql_filter,
)

DEAD_LETTER_SUFFIX = "/$DeadLetterQueue"
DEFAULT_LOCK = timedelta(minutes=1)
LONGEST_LOCK = timedelta(minutes=5)
DEFAULT_DELIVERIES = 10
SHORTEST_DETECTION_WINDOW = timedelta(seconds=20)
LONGEST_DETECTION_WINDOW = timedelta(days=7)
LONGEST_BASIC_LIFE = timedelta(days=14)
UNLIMITED_LIFE = timedelta(days=1000 * 365)  # a longer one is Azure's "unlimited", and its end overflows a datetime
# Ours, not the broker's: how long operators may send a dead-lettered message again.
RESUBMISSION_ALLOWANCE = "deadLetterResubmissionAllowance"


@dataclass(frozen=True, slots=True)
class EntranceSettings:
    """How messages come into a queue or a topic."""

    default_time_to_live: timedelta | None = None  # the longest life of a message; None: no limit
    detection_window: timedelta | None = None  # how long a message is remembered; None: no duplicate detection
    partitioned: bool = False  # a message is known by its partition key beside its MessageId


@dataclass(frozen=True, slots=True)
class QueueSettings:
    """What a queue, or a subscription, was created with."""

    name: str  # the entity path
    lock_duration: timedelta  # how long a receiver has a message, or a session, to itself
    max_delivery_count: int | None  # failed deliveries before a message is dead-lettered; None: never
    dead_letter_on_expiration: bool  # an expired message is dead-lettered rather than dropped
    entrance: EntranceSettings  # how messages come in
    requires_session: bool = False  # every message belongs to a session

    def dead_letter_queue(self) -> "QueueSettings":
        """The settings of the dead-letter queue behind: no limits, no lifetimes, no sessions."""
        return replace(
            self,
            name=self.name + DEAD_LETTER_SUFFIX,
            max_delivery_count=None,
            dead_letter_on_expiration=False,
            entrance=EntranceSettings(),
            requires_session=False,
        )


@dataclass(frozen=True, slots=True)
class SubscriptionSettings:
    """What a subscription was created with."""

    queue: QueueSettings  # what it is for its receivers
    filters: Mapping[str, Filter]  # its rules by name


@dataclass(frozen=True, slots=True)
class TopicSettings:
    """What a topic was created with."""

    name: str  # the entity path
    entrance: EntranceSettings  # how messages come in
    subscriptions: Mapping[str, SubscriptionSettings]  # by name


@dataclass(frozen=True, slots=True)
class Topology:
    """The entities of a namespace."""

    queues: Mapping[str, QueueSettings]  # by name
    topics: Mapping[str, TopicSettings]  # by name


def parse_topology(document: Mapping[str, Any]) -> Topology:
    """The queues and topics of a topology document; raises TopologyError, which names the member at fault."""
    queues = {name: _queue(name, members) for name, members in entities(document, "queues").items()}
    topics = {name: _topic(name, members) for name, members in entities(document, "topics").items()}
    if document.get("serviceBusTier") == "Basic":
        _check_basic_tier(queues, topics)
    taken = {name.lower() for name in queues}
    for name in topics:
        if name.lower() in taken:
            raise TopologyError(f"topics.{name} has the name of a queue")
    return Topology(queues, topics)


def _check_basic_tier(queues: Mapping[str, QueueSettings], topics: Mapping[str, TopicSettings]) -> None:
    if topics:
        raise TopologyError(f"topics.{min(topics)} needs a higher serviceBusTier than Basic")
    for name, queue in queues.items():
        too_long = (queue.entrance.default_time_to_live or timedelta()) > LONGEST_BASIC_LIFE
        if queue.requires_session or queue.entrance.detection_window or too_long:
            raise TopologyError(
                f"queues.{name} needs a higher serviceBusTier than Basic for sessions, duplicate detection, "
                f"or a time to live above {LONGEST_BASIC_LIFE.days} days"
            )


def _queue(name: str, members: Members) -> QueueSettings:
    settings = _receiving(name, members, _entrance(members))
    members.finish()
    return settings


def _topic(name: str, members: Members) -> TopicSettings:
    entrance = _entrance(members)
    subscriptions = members.objects("subscriptions") or {}
    members.texts("readersThatSkipCopies")
    members.finish()
    return TopicSettings(
        name, entrance, {each: _subscription(name, each, subscriptions[each]) for each in subscriptions}
    )


def _subscription(topic: str, name: str, members: Members) -> SubscriptionSettings:
    entrance = EntranceSettings(default_time_to_live=_life(members))
    queue = _receiving(f"{topic}/Subscriptions/{name}", members, entrance)
    rules = members.objects("rules") or {}
    members.finish()
    filters = {each: _filter(rules[each]) for each in rules} or {DEFAULT_RULE: TrueFilter()}
    try:
        Rules(filters)
    except InvalidRequest as error:
        raise members.error("rules", error.description) from error
    return SubscriptionSettings(queue, filters)


def _entrance(members: Members) -> EntranceSettings:
    name = "duplicateDetectionHistoryTimeWindow"
    window = None if members.is_null(name) else members.duration(name)
    if window is not None and not SHORTEST_DETECTION_WINDOW <= window <= LONGEST_DETECTION_WINDOW:
        raise members.error(name, f"must be within {SHORTEST_DETECTION_WINDOW} to {LONGEST_DETECTION_WINDOW}")
    return EntranceSettings(_life(members), window, members.flag("enablePartitioning", default=False))


def _receiving(path: str, members: Members, entrance: EntranceSettings) -> QueueSettings:
    lock = members.duration("lockDuration", DEFAULT_LOCK)
    if lock is None or not timedelta() < lock <= LONGEST_LOCK:
        raise members.error("lockDuration", f"must be above zero and at most {LONGEST_LOCK}")
    deliveries = members.number("maxDeliveryCount")
    if deliveries is not None and deliveries < 1:
        raise members.error("maxDeliveryCount", "must be at least 1")
    members.duration(RESUBMISSION_ALLOWANCE)
    return QueueSettings(
        name=path,
        lock_duration=lock,
        max_delivery_count=DEFAULT_DELIVERIES if deliveries is None else deliveries,
        dead_letter_on_expiration=members.flag("deadLetteringOnMessageExpiration", default=True),
        entrance=entrance,
        requires_session=members.flag("requiresSession", default=False),
    )


def _life(members: Members) -> timedelta | None:
    life = members.duration("defaultMessageTimeToLive")
    return None if life and life > UNLIMITED_LIFE else life


def _filter(members: Members) -> Filter:
    expression, correlation = members.text("sqlExpression"), members.object("correlationFilter")
    if members.object("action"):
        raise members.error("action", "cannot be run by the local broker; remove it to run the app locally")
    members.finish()
    try:
        match expression, correlation:
            case str(), None:
                return sql_filter(expression)
            case None, Members():
                return _correlation(correlation)
            case _:
                raise TopologyError(f"{members.path} must have either sqlExpression or correlationFilter")
    except FilterInvalid as error:
        raise TopologyError(f"{members.path} is no filter: {error}") from error


def _correlation(members: Members) -> CorrelationFilter:
    wanted = {name: members.text(name[0].lower() + name[1:]) for name in SystemProperty}
    own = members.values("properties")
    members.finish()
    return CorrelationFilter({name: value for name, value in wanted.items() if value is not None}, own)
