"""The work that the app has left, across all scenarios."""

import asyncio
from dataclasses import dataclass

from .bus import CLOCK_MARGIN_SECONDS
from .database import count_documents
from .stage import Stage
from .standstill import LONGEST_POLL_SECONDS, until

OUTBOX_CONTAINERS = ("orders", "customers")
_UNSENT = "SELECT VALUE COUNT(1) FROM c WHERE c.type = 'outbox' AND IS_DEFINED(c.unsent)"


@dataclass(frozen=True, slots=True)
class Backlog:
    """Messages in Service Bus and in the outbox at one moment."""

    waiting: int
    completed: int
    unsent: int | None
    """Not queried while messages are waiting, because the query scans two containers."""


async def unsent(stage: Stage) -> int:
    """Outbox messages that are neither sent nor parked."""
    return await count_documents(stage.database, OUTBOX_CONTAINERS, _UNSENT)


async def until_drained(stage: Stage) -> None:
    """Wait until all queues, subscriptions and outboxes are empty. Raises Standstill."""

    async def look() -> Backlog:
        entities = (await stage.stack.service_bus.statistics()).values()
        waiting = sum(each.waiting for each in entities)
        return Backlog(waiting, sum(each.completed for each in entities), None if waiting else await unsent(stage))

    await until(look, lambda now: now.unsent == 0)


async def return_released(stage: Stage) -> None:
    """Until cancelled, expire the locks of released messages, which would otherwise stay away for a whole minute.

    The clock moves only while the app is idle, so that no running invocation loses its lock.
    """
    await stage.bus.recovered.wait()
    before = None
    while True:
        await asyncio.sleep(LONGEST_POLL_SECONDS)
        now = None if (await stage.stack.host.status()).in_flight else await stage.stack.service_bus.statistics()
        if now and now == before and any(each.locked for each in now.values()):
            await stage.stack.service_bus.advance_clock(stage.topology.lock_seconds + CLOCK_MARGIN_SECONDS)
        before = now


async def handled(stage: Stage) -> int:
    """How many of the messages and events that the scenarios sent have been settled or read."""
    entities = await stage.stack.service_bus.statistics()
    queues = (each for name, each in entities.items() if "/" not in name)
    hubs = (await stage.stack.event_hubs.statistics()).values()
    read = sum(partition.first_delivered for hub in hubs for partition in hub.partitions)
    return read + sum(queue.sent - queue.waiting for queue in queues)
