"""What the scenarios share while they run."""

import asyncio
from dataclasses import dataclass, field
from pathlib import Path
from typing import NamedTuple

from azure.cosmos.aio import DatabaseProxy

from local.stack import Stack

from .bus import Bus
from .database import Document, count_documents, read_documents
from .kills import Kills
from .progress import Progress
from .topology import QUEUES, SUBSCRIPTIONS, Topology
from .waiting import LONGEST_POLL_SECONDS, until

COUNT_UNSENT = "SELECT VALUE COUNT(1) FROM c WHERE c.type = 'outbox' AND IS_DEFINED(c.unsent)"


class Backlog(NamedTuple):
    waiting: dict[str, int]
    """For each of the shop's queues and subscriptions that has messages."""
    completed: int
    unsent: int | None
    """Not queried while messages are waiting, because the query scans two containers."""


@dataclass(frozen=True, slots=True)
class BareContext:
    """What a scenario can use before the sample's stack has started."""

    logs: Path


@dataclass(frozen=True, slots=True)
class Context(BareContext):
    stack: Stack
    topology: Topology
    progress: Progress
    database: DatabaseProxy
    bus: Bus
    kills: Kills
    charge_held: asyncio.Event = field(default_factory=asyncio.Event)
    """Set once the provider withholds its response. The outage follows, so that the two waits overlap."""
    orders_placed: asyncio.Event = field(default_factory=asyncio.Event)
    """Set once every queued order is processed."""
    http_orders_placed: asyncio.Event = field(default_factory=asyncio.Event)
    """Set once every HTTP request has its response."""
    stock_recorded: asyncio.Event = field(default_factory=asyncio.Event)
    """Set once every stock movement is processed."""

    async def documents(self, container: str) -> list[Document]:
        return await read_documents(self.database, container, self.topology.partition_fields[container])

    async def unsent(self) -> int:
        """The outbox messages that are neither sent nor parked."""
        return await count_documents(self.database, ("orders", "customers"), COUNT_UNSENT)

    async def handled(self) -> int:
        """How many of the scenarios' messages and events have been settled or read."""
        entities = await self.stack.service_bus.statistics()
        hubs = await self.stack.event_hubs.statistics()
        settled = sum(queue.sent - queue.waiting for name, queue in entities.items() if name in QUEUES)
        read = sum(partition.first_delivered for hub in hubs.values() for partition in hub.partitions)
        return settled + read

    async def backlog(self) -> Backlog:
        statistics = await self.stack.service_bus.statistics()
        entities = {name: statistics[name] for name in QUEUES + SUBSCRIPTIONS}
        waiting = {name: entity.waiting for name, entity in entities.items() if entity.waiting}
        completed = sum(entity.completed for entity in entities.values())
        return Backlog(waiting, completed, None if waiting else await self.unsent())

    async def until_drained(self) -> None:
        """Wait until the shop's queues, subscriptions and outboxes are empty."""
        await until(self.backlog, lambda now: now.unsent == 0, "Messages")

    async def expire_idle_locks(self) -> None:
        """Until cancelled, expire the locks of released messages, which would otherwise stay away for a minute.

        The clock moves only while the app is idle, so that no running invocation loses its lock.
        """
        await self.bus.recovered.wait()
        before = None
        while True:
            await asyncio.sleep(LONGEST_POLL_SECONDS)
            host = await self.stack.host.status()
            now = None if host.in_flight else await self.stack.service_bus.statistics()
            if now and now == before and any(each.locked for each in now.values()):
                await self.stack.service_bus.advance_clock(self.topology.past_locks)
            before = now
