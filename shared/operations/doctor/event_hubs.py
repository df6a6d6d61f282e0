"""Checks that each event hub has the expected partitions and is being read.

Retention and consumer groups are not checked: they are visible only through the management API, not to a data
reader.
"""

from collections.abc import Iterator, Sequence
from datetime import UTC, datetime, timedelta
from functools import partial

from ...app import Service
from ...parking.reading import ParkedRows
from ...transports.event_hubs import StreamConsumer
from ..environment.services import Services
from ..status.backlog import STALLED_AFTER
from ..status.hubs import Partition, partitions_of
from ..text import age
from .checks import Check, CheckFailed, Role
from .guarantees import outlives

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
    partitions = await partitions_of(services, hub, group)
    async with services.runtime.clients.brokers.event_hubs().client(hub) as client:
        properties = await client.get_eventhub_properties()
    _check_checkpoints(partitions, properties["created_at"])
    now = datetime.now(UTC)
    faults = []
    for each in partitions:
        if not each.unread:
            continue
        waiting = f"{each.unread:,} events wait"
        changed_at = max(each.last_at, each.state.read_at or each.last_at)
        if not each.is_owned(now):
            faults.append(f"partition {each.id} has no owner, and {waiting}: check that the app is running")
        elif changed_at < now - STALLED_AFTER:
            faults.append(f"partition {each.id} is stalled, and {waiting}: check the app's log")
    if faults:
        raise CheckFailed("; ".join(faults))
    owned = sum(each.is_owned(now) for each in partitions)
    latest = max((each.state.read_at for each in partitions if each.state.read_at), default=None)
    checkpoint = f"the last checkpoint is {age(latest, now)} old" if latest else "there is no checkpoint yet"
    return f"{owned} of {len(partitions)} partitions have an owner now, and {checkpoint}"


def _check_checkpoints(partitions: Sequence[Partition], created_at: datetime) -> None:
    """Fail if a checkpoint is left from an earlier hub, also when the new hub has already grown past it."""
    stale = []
    for each in partitions:
        state = each.state
        if each.is_checkpoint_beyond_end:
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
