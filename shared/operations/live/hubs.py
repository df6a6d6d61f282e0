"""Compares an event hub's partitions with the checkpoints of one consumer group."""

import asyncio
from collections.abc import Mapping
from datetime import datetime, timedelta
from typing import Any

from azure.eventhub import EventData
from azure.eventhub.aio import EventHubConsumerClient
from azure.identity.aio import DefaultAzureCredential

from ...app import Service
from ...app.settings import EventHubsSettings
from ..checkpoints import Reading, readings
from ..errors import gather
from ..services import Services
from . import backlog
from .backlog import ALWAYS, NEVER, STALLED_AFTER, Backlog, Waiting, counted
from .sources import Source, connected

OWNERSHIP_EXPIRY = timedelta(minutes=2)
"""How long a partition's ownership lasts without renewal (`partitionOwnershipExpirationInterval` in host.json)."""


async def backlog_of(services: Services, source: Source, now: datetime, host: Mapping[str, str]) -> Backlog:
    """`host` holds the settings of host.json."""
    async with connected(services, source) as broker, broker.calling(Service.EVENT_HUBS, source.entity):
        states = await readings(broker, source.entity, source.group)
        async with broker.runtime.clients.brokers.event_hubs().client(source.entity) as client:
            found = await gather(map(client.get_partition_properties, await client.get_partition_ids()))
        partitions = [_Partition(each, states.get(each["id"], Reading()), now) for each in found]
        if any(each.state.is_beyond(each.last) for each in partitions):
            text = "A checkpoint is beyond the end of its partition, so new events are skipped."
            return Backlog(stall=Waiting(min(each.state.read_at or now for each in partitions), 1, text))
        behind = [each for each in partitions if each.unread > 0]
        cleared = min((each.state.read_at or NEVER for each in behind), default=ALWAYS)
        idle = [each for each in behind if (each.state.read_at or NEVER) < now - STALLED_AFTER]
        if idle:
            await backlog.pause()
            again = await readings(broker, source.entity, source.group)
            idle = [each for each in idle if again.get(each.id, Reading()).read == each.state.read]
        if any(each.may_have_been_read(host) for each in idle):
            return Backlog(cleared, doubt="with its settings in host.json, the checkpoints do not show what was read")
        times = dict(zip(idle, await gather(_waiting_since(broker, source, each) for each in idle), strict=True))
    if stalled := {each: since for each, since in times.items() if since and since < now - STALLED_AFTER}:
        count, ids = sum(each.unread for each in stalled), ", ".join(each.id for each in stalled)
        text = f"{counted(count, 'event')} waiting in partition{'s' * (len(stalled) > 1)} {ids} of {source.entity}."
        return Backlog(cleared, Waiting(min(stalled.values()), count, text))
    if unsure := [each.id for each, since in times.items() if since is None]:
        return Backlog(cleared, doubt=f"partition {unsure[0]} has new events, but no new checkpoint yet")
    return Backlog(cleared)


class _Partition:
    def __init__(self, properties: Mapping[str, Any], state: Reading, now: datetime) -> None:
        self.id: str = properties["id"]
        self.state = state
        self.last: int = properties["last_enqueued_sequence_number"]
        self.last_at: datetime = properties["last_enqueued_time_utc"]
        self.read: int = max(properties["beginning_sequence_number"] - 1, -1 if state.read is None else state.read)
        self.unread = 0 if properties["is_empty"] else self.last - self.read
        self.is_owned = (state.owned_at or NEVER) > now - OWNERSHIP_EXPIRY
        self.is_quiet = self.unread > 0 and self.last_at < now - STALLED_AFTER

    def may_have_been_read(self, host: Mapping[str, str]) -> bool:
        """Whether the host leaves events after the checkpoint also when it is healthy."""
        if self.state.read is None:
            start = host.get("extensions:eventhubs:initialoffsetoptions:type", "fromStart")
            if start.lower() != "fromstart":
                return True
        return host.get("extensions:eventhubs:batchcheckpointfrequency", "1") != "1"


async def _waiting_since(broker: Services, source: Source, partition: _Partition) -> datetime | None:
    """Return a time by which the first unread event had arrived, or None if that cannot be found out.

    The checkpoint's own age says nothing, because the partition may have been idle since. Event Hubs refuses a second
    reader while the host owns the partition.
    """
    if partition.is_quiet or partition.unread == 1:
        return partition.last_at
    if partition.is_owned:
        return None
    first: asyncio.Future[datetime | None] = asyncio.get_running_loop().create_future()

    async def receive(_: object, event: EventData | Exception | None) -> None:
        if not first.done():
            first.set_result(event.enqueued_time if isinstance(event, EventData) else None)

    async with _reader(broker, source) as client:
        receiving = asyncio.create_task(
            client.receive(
                receive,
                on_error=receive,
                partition_id=partition.id,
                starting_position=partition.read + 1,
                starting_position_inclusive=True,
                prefetch=1,
            )
        )
        try:
            return await first
        finally:
            receiving.cancel()
            await asyncio.gather(receiving, return_exceptions=True)


def _reader(broker: Services, source: Source) -> EventHubConsumerClient:
    clients = broker.runtime.clients
    settings, hub, group = clients.settings(EventHubsSettings), *map(clients.resolve, (source.entity, source.group))
    if settings.connection_string:
        text = settings.connection_string.get_secret_value()
        return EventHubConsumerClient.from_connection_string(text, group, eventhub_name=hub, retry_total=0)
    identity = DefaultAzureCredential()
    broker.runtime.on_close(identity.close)
    return EventHubConsumerClient(settings.host or "", hub, group, identity, retry_total=0)
