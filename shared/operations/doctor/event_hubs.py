"""Event Hubs: partitions, and that somebody reads them. Retention and consumer groups are told to who deploys, not to
who reads: they are left to the deployment."""

import asyncio
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from functools import partial

from ...app import Service
from ...parking.reading import ParkedRows
from ...transports.event_hubs import StreamConsumer
from ..checkpoints import Reading, readings
from ..services import Services
from ..text import age
from .checks import Check, CheckFailed, Role
from .retention import outlives

_RECEIVER = Role(Service.EVENT_HUBS, "Azure Event Hubs Data Receiver")
_BLOBS = Role(Service.EVENT_HUBS, "Storage Blob Data Reader")
_TABLES = Role(Service.STORAGE, "Storage Table Data Contributor")
_OWNED = timedelta(minutes=2)
"""How long a partition is somebody's who says nothing more (host.json, `partitionOwnershipExpirationInterval`)."""
_LATE = timedelta(minutes=10)
"""Between two checkpoints of a partition with events that wait: longer than any batch takes."""


def checks(services: Services) -> Iterator[Check]:
    """All of them."""
    for name, hub in services.topology.event_hubs.items():
        yield Check(
            f"hub {name} has {hub.partition_count} partitions",
            _RECEIVER,
            partial(_has, services, name, hub.partition_count),
        )
        for group in hub.consumer_groups:
            yield Check(f"hub {name} is read through {group}", _BLOBS, partial(_is_read, services, name, group))
    for declared in services.consumers.values():
        if isinstance(declared, StreamConsumer):
            yield from outlives(declared, services.topology.event_hub(declared.hub).retention())
    yield Check("parked events can be read", _TABLES, partial(_parked, services))


async def _has(services: Services, hub: str, number: int) -> None:
    async with services.runtime.clients.brokers.event_hubs().client(hub) as client:
        if (found := len(await client.get_partition_ids())) != number:
            raise CheckFailed(f"It has {found}.")


async def _is_read(services: Services, hub: str, group: str) -> str:
    """A partition that nobody owns is at rest while nothing waits in it: an app without work has no instances."""
    async with services.runtime.clients.brokers.event_hubs().client(hub) as client:
        partitions = await asyncio.gather(*map(client.get_partition_properties, await client.get_partition_ids()))
    now, notes = datetime.now(UTC), await readings(services, hub, group)
    owned = [id for id, note in notes.items() if note.owned_at and note.owned_at > now - _OWNED]
    faults = []
    for each in partitions:
        id, last, note = each["id"], each["last_enqueued_time_utc"], notes.get(each["id"], Reading())
        read = each["beginning_sequence_number"] - 1 if note.read is None else note.read
        waiting = 0 if each["is_empty"] else each["last_enqueued_sequence_number"] - read
        if waiting > 0 and id not in owned:
            faults.append(f"partition {id} has no owner, and {waiting:,} events wait: check that the app is running")
        elif waiting > 0 and max(last, note.read_at or last) < now - _LATE:
            faults.append(f"partition {id} is stalled, and {waiting:,} events wait: check the app's log")
    if faults:
        raise CheckFailed("; ".join(faults))
    latest = max((note.read_at for note in notes.values() if note.read_at), default=None)
    checkpoint = f"the last checkpoint is {age(latest, now)} old" if latest else "there is no checkpoint yet"
    return f"{len(owned)} of {len(partitions)} partitions have an owner now, and {checkpoint}"


async def _parked(services: Services) -> None:
    async for _ in ParkedRows(services.storage).all():
        return
