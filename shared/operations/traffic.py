"""Measures the throughput and backlog of each consumer.

The figures come from the database and the brokers, so they are correct while the app is down, and need no extra Azure
role. Neither source records duplicates, so the `duplicates` module counts those from Application Insights.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta

from azure.servicebus import ServiceBusMessageState, ServiceBusReceivedMessage

from ..app import Declared, Service
from ..idempotency import IdempotentConsumer
from ..transports.event_hubs import StreamConsumer
from ..transports.service_bus import QueueConsumer, SubscriptionConsumer
from .checkpoints import readings
from .encoded_messages import keeping_content
from .errors import Gaps, InvalidRequest, gather
from .live.backlog import counted
from .services import Services
from .text import age

_WINDOW = timedelta(minutes=5)
"""The period over which throughput is measured."""
_MAX_MARKERS = 1_000
"""Throughput is measured by counting recent deduplication markers. This is the most that are read from one container.

If there are more, throughput is measured over a shorter period.
"""
_PEEK_COUNT = 10
"""How many messages are peeked to find a queue's oldest active one. The first few may be scheduled for later."""
_PEEK_TIMEOUT_SECONDS = 5.0
_NOTHING = "none"


@dataclass(frozen=True, slots=True)
class Traffic:
    """The throughput and backlog of one consumer."""

    consumer: str
    a_minute: float | None
    """Messages processed per minute, or None if the consumer has no markers or they could not be read."""
    waiting: str
    """The backlog as text: the age of the oldest message, or the number of unread events.

    It is empty if the consumer does not read from a broker, as with an HTTP consumer.
    """
    can_peek: bool = False
    """Whether the consumer's queue or subscription has waiting messages that can be peeked."""
    since: datetime | None = None
    processed: Sequence[datetime] = ()
    """The time at which each message was processed, for the messages processed after `since`."""


async def traffic(services: Services, now: datetime, gaps: Gaps) -> list[Traffic]:
    """Return each consumer's throughput and backlog, in declaration order. Service errors are added to `gaps`."""
    containers = {
        name: services.runtime.container_of(each)
        for name, each in services.consumers.items()
        if isinstance(each.consumer, IdempotentConsumer)
    }
    markers: dict[str | None, Sequence[tuple[str, datetime]]] = {}
    backlogs: dict[str, tuple[str, bool]] = {}

    async def read_markers(container: str) -> None:
        markers[container] = await services.queries.processed_since(container, now - _WINDOW, _MAX_MARKERS)

    async def read_backlog(name: str) -> None:
        backlogs[name] = await _backlog(services, services.consumers[name], now)

    def traffic_of(name: str) -> Traffic:
        backlog, found = backlogs.get(name, ("unknown", False)), markers.get(containers.get(name))
        if found is None:
            return Traffic(name, None, *backlog)
        since = min(at for _, at in found) if len(found) == _MAX_MARKERS else now - _WINDOW
        times = [at for consumer, at in found if consumer == name]
        return Traffic(name, len(times) * 60 / max((now - since).total_seconds(), 1), *backlog, since, times)

    reads = [*map(read_markers, set(containers.values())), *map(read_backlog, services.consumers)]
    await gather(gaps.collect(gather([read])) for read in reads)
    return list(map(traffic_of, services.consumers))


async def queued(services: Services, consumer: str, limit: int) -> list[ServiceBusReceivedMessage]:
    """Peek at a consumer's first `limit` queued messages, and return those that are not scheduled or deferred.

    Raises `InvalidRequest` or `ServiceUnavailable`.
    """
    declared = services.consumers.get(consumer)
    if not isinstance(declared, QueueConsumer | SubscriptionConsumer) or declared.session_lock:
        raise InvalidRequest(f"{consumer!r} is not the consumer of a queue or subscription without sessions.")
    async with services.calling(Service.SERVICE_BUS):
        client = services.service_bus()
        if isinstance(declared, QueueConsumer):
            opening = client.get_queue_receiver(declared.queue)
        else:
            opening = client.get_subscription_receiver(declared.topic, declared.subscription)
        async with opening as receiver:
            with keeping_content():
                messages = await receiver.peek_messages(limit, timeout=_PEEK_TIMEOUT_SECONDS)
    return [each for each in messages if each.state is ServiceBusMessageState.ACTIVE]


async def _backlog(services: Services, declared: Declared, now: datetime) -> tuple[str, bool]:
    """Return a description of the consumer's backlog, and whether it has waiting messages that can be peeked."""
    match declared:
        case StreamConsumer(hub=hub):
            async with services.calling(Service.EVENT_HUBS, hub):
                return await _unread_events(services, hub), False
        case QueueConsumer(session_lock=timedelta()) | SubscriptionConsumer(session_lock=timedelta()):
            return "unavailable for session queues", False
        case QueueConsumer() | SubscriptionConsumer():
            messages = await queued(services, declared.consumer.name, _PEEK_COUNT)
            oldest = min(filter(None, (each.enqueued_time_utc for each in messages)), default=None)
            return (f"waiting for {age(oldest, now)}", True) if oldest else (_NOTHING, False)
    return "", False


async def _unread_events(services: Services, hub: str) -> str:
    """Describe the number of events after the last checkpoint, for each consumer group of a hub."""
    groups = services.topology.event_hub(hub).consumer_groups
    by_group = {group: await readings(services, hub, group) for group in groups}
    spans = await services.runtime.clients.brokers.event_hubs().spans(hub)
    texts = []
    for group, states in by_group.items():
        read = {id: each.read for id, each in states.items() if each.read is not None}
        events = sum(last - max(before, read.get(id, before)) for id, (before, last) in spans.items())
        text = counted(events, "event") if events else _NOTHING
        if any(id in states and states[id].is_beyond(last) for id, (_, last) in spans.items()):
            text = "unknown: a checkpoint is beyond the end of the hub (run doctor)"
        texts.append(text + (f" in {group}" if len(groups) > 1 else ""))
    return ", ".join(texts)
