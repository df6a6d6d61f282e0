"""Checks that each event hub has the expected partitions and is being read.

Retention and consumer groups are not checked: they are visible only through the management API, not to a data
reader.
"""

import asyncio
from collections.abc import Iterator, Mapping, Sequence
from datetime import UTC, datetime, timedelta
from functools import partial
from typing import Any

from ...app import Service
from ...parking.reading import ParkedRows
from ...transports.event_hubs import StreamConsumer
from ..checkpoints import Reading, readings
from ..live.backlog import STALLED_AFTER
from ..live.hubs import OWNERSHIP_EXPIRY
from ..services import Services
from ..text import age
from .checks import Check, CheckFailed, Role
from .retention import outlives

_RECEIVER = Role(Service.EVENT_HUBS, "Azure Event Hubs Data Receiver")
_BLOBS = Role(Service.EVENT_HUBS, "Storage Blob Data Reader")
_TABLES = Role(Service.STORAGE, "Storage Table Data Contributor")
_CLOCK_TOLERANCE = timedelta(seconds=5)
"""Allows for the different clocks of the hub and the storage account, and for blob times in whole seconds."""


def checks(services: Services) -> Iterator[Check]:
    for name, hub in services.topology.event_hubs.items():
        yield Check(
            f"hub {name} has {hub.partition_count} partitions",
            _RECEIVER,
            partial(_check_partition_count, services, name, hub.partition_count),
        )
        for group in hub.consumer_groups:
            yield Check(f"hub {name} is read through {group}", _BLOBS, partial(_check_progress, services, name, group))
    for declared in services.consumers.values():
        if isinstance(declared, StreamConsumer):
            yield from outlives(declared, services.topology.event_hub(declared.hub).retention())
    yield Check("parked events can be read", _TABLES, partial(_check_parked_table, services))


async def _check_partition_count(services: Services, hub: str, number: int) -> None:
    async with services.runtime.clients.brokers.event_hubs().client(hub) as client:
        if (found := len(await client.get_partition_ids())) != number:
            raise CheckFailed(f"It has {found}.")


async def _check_progress(services: Services, hub: str, group: str) -> str:
    """Check that the checkpoints belong to this hub, and that partitions with unread events are owned and not stalled.

    A partition without unread events needs no owner, because an idle app scales to zero.
    """
    states = await readings(services, hub, group)
    async with services.runtime.clients.brokers.event_hubs().client(hub) as client:
        properties = await client.get_eventhub_properties()
        partitions = await asyncio.gather(*map(client.get_partition_properties, properties["partition_ids"]))
    _check_checkpoints(states, partitions, properties["created_at"])
    now = datetime.now(UTC)
    owned = [id for id, state in states.items() if state.owned_at and state.owned_at > now - OWNERSHIP_EXPIRY]
    faults = []
    for each in partitions:
        id, last, state = each["id"], each["last_enqueued_time_utc"], states.get(each["id"], Reading())
        read = each["beginning_sequence_number"] - 1 if state.read is None else state.read
        waiting = 0 if each["is_empty"] else each["last_enqueued_sequence_number"] - read
        if waiting > 0 and id not in owned:
            faults.append(f"partition {id} has no owner, and {waiting:,} events wait: check that the app is running")
        elif waiting > 0 and max(last, state.read_at or last) < now - STALLED_AFTER:
            faults.append(f"partition {id} is stalled, and {waiting:,} events wait: check the app's log")
    if faults:
        raise CheckFailed("; ".join(faults))
    latest = max((state.read_at for state in states.values() if state.read_at), default=None)
    checkpoint = f"the last checkpoint is {age(latest, now)} old" if latest else "there is no checkpoint yet"
    return f"{len(owned)} of {len(partitions)} partitions have an owner now, and {checkpoint}"


def _check_checkpoints(
    states: Mapping[str, Reading], partitions: Sequence[Mapping[str, Any]], created_at: datetime
) -> None:
    """Fail if a checkpoint is left from an earlier hub, also when the new hub has already grown past it."""
    stale = []
    for each in partitions:
        state = states.get(each["id"], Reading())
        if state.is_beyond(each["last_enqueued_sequence_number"]):
            stale.append(f"{state.blob} (at event {state.read:,}, beyond the end of the partition)")
        elif state.read_at and state.read_at < created_at - _CLOCK_TOLERANCE:
            stale.append(f"{state.blob} (older than the hub)")
    if stale:
        raise CheckFailed(
            "The hub was recreated, and its old checkpoints make the app skip new events. Stop the app, delete these"
            f" blobs from its storage account, and start it again: {'; '.join(stale)}"
        )


async def _check_parked_table(services: Services) -> None:
    async for _ in ParkedRows(services.storage).all():
        return
