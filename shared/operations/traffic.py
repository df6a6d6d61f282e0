"""Throughput and backlog of each consumer.

Database and brokers tell it, not the app: so it is true of an app that stands still, too, and needs no right that an
operator does not have anyway. Duplicates leave no trace there: `duplicates` asks the telemetry.
"""

import asyncio
from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Any

from azure.servicebus import ServiceBusMessageState

from ..app import Declared, Service
from ..idempotency import IdempotentConsumer
from ..transports.event_hubs import StreamConsumer
from ..transports.service_bus import QueueConsumer, Subscribed, SubscriptionConsumer
from .checkpoints import readings
from .services import Services
from .text import age

_WINDOW = timedelta(minutes=5)
"""What is counted was done since then."""
_MOST = 1_000
"""Markers that are read of a container: where there are more, they tell of a shorter time."""
_LOOKED_AT = 10
"""Messages at the head of a queue, of which some may be there for a later time."""
_ANSWERS_WITHIN = 5.0
"""Seconds for the broker to show them."""
_NOTHING = "nothing"


@dataclass(frozen=True, slots=True)
class Traffic:
    """Of one consumer."""

    consumer: str
    """Its name."""
    a_minute: float | None
    """Messages that it has done lately; None for one that leaves no markers."""
    waiting: str
    """For how long a message waits for it, or how many events do; empty for one that reads from no broker."""


async def traffic(services: Services, now: datetime) -> list[Traffic]:
    """Of all consumers, in the order in which they are declared. Raises `InvalidRequest` or `ServiceUnavailable`."""
    idempotent = [each for each in services.consumers.values() if isinstance(each.consumer, IdempotentConsumer)]
    homes = {services.runtime.container_of(each) for each in idempotent}
    rates = await asyncio.gather(*(_rates(services, each, now) for each in homes))
    waits = await asyncio.gather(*(_waits(services, each, now) for each in services.consumers.values()))
    done = {name: rate for some in rates for name, rate in some.items()}
    return [
        Traffic(each.consumer.name, done.get(each.consumer.name, 0.0) if each in idempotent else None, before)
        for each, before in zip(services.consumers.values(), waits, strict=True)
    ]


async def _rates(services: Services, container: str, now: datetime) -> Mapping[str, float]:
    """Messages a minute by consumer, from the newest markers. The index of `_ts`, which every container has, finds
    them."""
    since = now - _WINDOW
    found = await services.queries.processed_since(container, since, _MOST)
    if len(found) == _MOST:
        since = min(at for _, at in found)
    minutes = max((now - since).total_seconds(), 1) / 60
    return {name: number / minutes for name, number in Counter(consumer for consumer, _ in found).items()}


async def _waits(services: Services, declared: Declared, now: datetime) -> str:
    match declared:
        case StreamConsumer(hub=hub):
            async with services.calling(Service.EVENT_HUBS, hub):
                return await _behind(services, hub)
        case QueueConsumer(session_lock=timedelta()) | SubscriptionConsumer(session_lock=timedelta()):
            return "unavailable for session queues"
        case QueueConsumer() | SubscriptionConsumer():
            async with services.calling(Service.SERVICE_BUS):
                oldest = await _oldest(services, declared)
            return f"for {age(oldest, now)}" if oldest else _NOTHING
    return ""


async def _oldest(services: Services, declared: Subscribed[Any]) -> datetime | None:
    """When the first message came that is in a queue. It stays there: it is only looked at."""
    client = services.service_bus()
    if isinstance(declared, QueueConsumer):
        opening = client.get_queue_receiver(declared.queue)
    else:
        opening = client.get_subscription_receiver(declared.topic, declared.subscription)
    async with opening as receiver:
        messages = await receiver.peek_messages(_LOOKED_AT, timeout=_ANSWERS_WITHIN)
    came = [each.enqueued_time_utc for each in messages if each.state is ServiceBusMessageState.ACTIVE]
    return min(filter(None, came), default=None)


async def _behind(services: Services, hub: str) -> str:
    """Events that no checkpoint has passed, in each consumer group of a hub."""
    spans, groups = (
        await services.runtime.clients.brokers.event_hubs().spans(hub),
        services.topology.event_hub(hub).consumer_groups,
    )
    told = []
    for group in groups:
        read = {id: each.read for id, each in (await readings(services, hub, group)).items() if each.read is not None}
        events = sum(last - max(before, read.get(id, before)) for id, (before, last) in spans.items())
        told.append((f"{events:,} events" if events else _NOTHING) + (f" in {group}" if len(groups) > 1 else ""))
    return ", ".join(told)
