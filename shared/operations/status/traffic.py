"""Measures the throughput and backlog of each consumer and `once` function.

The figures come from the database and the brokers, so they are correct while the app is down, and need no extra Azure
role. Neither source records duplicates, so the `duplicates` module counts those from Application Insights.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta

from azure.servicebus import ServiceBusReceivedMessage

from ...app import Service
from ..environment.services import Services
from ..environment.sources import Kind, Source, connected, consumer_sources, once_sources
from ..errors import Gaps, InvalidRequest, gather
from ..text import age, counted
from . import hubs, queues

_WINDOW = timedelta(minutes=5)
"""The period over which throughput is measured."""
_MAX_MARKERS = 1_000
"""Throughput is measured by counting recent deduplication markers. This is the most that are read from one container.

If there are more, throughput is measured over a shorter period.
"""
_NOTHING, _UNKNOWN = "none", "unknown"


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
    """Return the figures of each consumer, and then of each `once` function. Service errors are added to `gaps`."""
    sources = _sources(services)
    containers = {
        name: services.runtime.container_of(each)
        for name, each in services.consumers.items()
        if not each.consumer.latest_state
    }
    containers |= {name: each.declaration.container.name for name, each in services.once_functions.items()}
    markers: dict[str | None, Sequence[tuple[str, datetime]]] = {}
    backlogs: dict[str, tuple[str, bool]] = {}

    async def read_markers(container: str) -> None:
        markers[container] = await services.queries(container).processed_since(now - _WINDOW, _MAX_MARKERS)

    async def read_backlog(source: Source) -> None:
        backlogs[source.owner] = await _backlog(services, source, now)

    def traffic_of(name: str) -> Traffic:
        backlog, found = backlogs.get(name, (_UNKNOWN, False)), markers.get(containers.get(name))
        if found is None:
            return Traffic(name, None, *backlog)
        since = min(at for _, at in found) if len(found) == _MAX_MARKERS else now - _WINDOW
        times = [at for consumer, at in found if consumer == name]
        return Traffic(name, len(times) * 60 / max((now - since).total_seconds(), 1), *backlog, since, times)

    reads = [*map(read_markers, set(containers.values())), *map(read_backlog, sources.values())]
    await gather(gaps.collect(gather([read])) for read in reads)
    return list(map(traffic_of, sources))


async def queued(services: Services, consumer: str, limit: int) -> list[ServiceBusReceivedMessage]:
    """Peek at a consumer's first `limit` queued messages, and return those that are not scheduled or deferred.

    Raises `InvalidRequest` or `ServiceUnavailable`.
    """
    source = _sources(services).get(consumer)
    if source is None or source.kind is not Kind.SERVICE_BUS:
        raise InvalidRequest(f"{consumer!r} is not the consumer of a queue or subscription.")
    async with connected(services, source) as broker:
        return await queues.first_active(broker, source, limit)


def _sources(services: Services) -> dict[str, Source]:
    """A `once` helper that several functions call has no backlog of its own."""
    sources: dict[str, Source] = {}
    for source in (*consumer_sources(services), *once_sources(services)):
        is_shared = source.owner in sources
        sources[source.owner] = Source(source.owner, Kind.OTHER) if is_shared else source
    return sources


async def _backlog(services: Services, source: Source, now: datetime) -> tuple[str, bool]:
    """Return a description of the source's backlog, and whether it has waiting messages that can be peeked."""
    if source.kind is Kind.EVENT_HUB:
        return await _unread_events(services, source), False
    if source.kind not in (Kind.SERVICE_BUS, Kind.STORAGE_QUEUE):
        return "", False
    head = await queues.head_of(services, source)
    if not head.messages:
        return _NOTHING if head.is_complete else _UNKNOWN, False
    oldest = min(each.since for each in head.messages)
    return f"waiting for {age(oldest, now)}", source.kind is Kind.SERVICE_BUS


async def _unread_events(services: Services, source: Source) -> str:
    async with connected(services, source) as broker, broker.calling(Service.EVENT_HUBS, source.entity):
        partitions = await hubs.partitions_of(broker, source.entity, source.group)
    if any(each.is_checkpoint_beyond_end for each in partitions):
        return f"{_UNKNOWN}: a checkpoint is beyond the end of the hub (run doctor)"
    unread = sum(each.unread for each in partitions)
    return counted(unread, "event") if unread else _NOTHING
