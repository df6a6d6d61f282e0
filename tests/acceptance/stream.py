"""Helpers to send events to an event hub, replay them, and read the app's checkpoints and the events it rejected."""

from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass
from functools import partial
from typing import Any, Self

from azure.core.exceptions import ResourceNotFoundError
from azure.data.tables.aio import TableServiceClient
from azure.eventhub import EventData
from azure.eventhub.aio import EventHubProducerClient
from azure.eventhub.amqp import AmqpMessageProperties
from azure.storage.blob.aio import BlobServiceClient

from local.stack import ControlFailed, PartitionStatistics

from .desk import Desk

READERS = {"stock-movements": "record_movement", "price-changes": "price_changed"}
"""The name of the sample's function that reads each event hub."""
_CHECKPOINTS = "azure-webjobs-eventhub"
_PARKED = "ParkedEvents"


@dataclass(frozen=True, slots=True)
class Stream:
    """The Azure SDK clients for one hub and for the app's storage account. Create it with `Stream.at`."""

    desk: Desk
    hub: str
    producer: EventHubProducerClient
    blobs: BlobServiceClient
    """The client for reading checkpoints, and event bodies that are too large for a table row."""
    tables: TableServiceClient
    """The client for reading parked events (failed events that are saved for an operator)."""

    @classmethod
    @asynccontextmanager
    async def at(cls, desk: Desk, hub: str) -> AsyncIterator[Self]:
        services = desk.stack.services
        storage = services.settings()["AzureWebJobsStorage"]
        producer = EventHubProducerClient.from_connection_string(
            services.settings()["EventHubConnection"], eventhub_name=hub
        )
        blobs = BlobServiceClient.from_connection_string(storage)
        tables = TableServiceClient.from_connection_string(storage)
        async with producer, blobs, tables:
            yield cls(desk, hub, producer, blobs, tables)

    async def send(self, key: str | None, events: Sequence[tuple[str | None, bytes]]) -> None:
        """Send `events`, which are (message id, body) pairs, in one batch with the partition key `key`."""
        batch = await self.producer.create_batch(partition_key=key)
        for message_id, body in events:
            event = EventData(body)
            event.raw_amqp_message.properties = AmqpMessageProperties(message_id=message_id)
            batch.add(event)
        await self.producer.send_batch(batch)

    async def partitions(self) -> Sequence[PartitionStatistics]:
        """Return the broker's statistics for each partition of the hub."""
        return (await self.desk.stack.event_hubs.statistics())[self.hub].partitions

    async def checkpoints(self) -> dict[str, int]:
        """Return the checkpointed sequence number of each partition."""
        done: dict[str, int] = {}
        try:
            async for blob in self.blobs.get_container_client(_CHECKPOINTS).list_blobs(include=["metadata"]):
                if f"/{self.hub}/$default/checkpoint/" in blob.name and blob.metadata:
                    done[blob.name.rsplit("/", 1)[1]] = int(blob.metadata["sequencenumber"])
        except ResourceNotFoundError:
            return {}
        return done

    async def until_read(self) -> None:
        """Wait until every partition is checkpointed at its last event and no function is running."""

        async def done() -> bool:
            checkpoints = await self.checkpoints()
            return (
                all(checkpoints.get(p.id, -1) == p.last_sequence_number for p in await self.partitions())
                and not (await self.desk.host.status()).in_flight
            )

        await self.desk.until(done)

    async def until_busy(self) -> None:
        """Wait until every partition has unprocessed events and a running invocation."""

        async def busy() -> bool:
            checkpoints, partitions = await self.checkpoints(), await self.partitions()
            waiting = sum(checkpoints.get(each.id, -1) < each.last_sequence_number for each in partitions)
            return (await self.desk.host.status()).in_flight == waiting == len(partitions)

        await self.desk.until(busy)

    async def replay(self) -> None:
        """Rewind every partition to its start, and wait until all events have been processed again."""
        for partition in await self.partitions():
            if partition.events:
                await self.desk.until(partial(self._rewound, partition.id))
        await self.until_read()

    async def _rewound(self, partition: str) -> bool:
        try:
            await self.desk.host.rewind(READERS[self.hub], partition, -1)
        except ControlFailed:  # the host is still reclaiming its partitions after the previous rewind
            return False
        return True

    async def delivered_again(self) -> int:
        """Return the total number of event redeliveries in all partitions."""
        return sum(partition.delivered - partition.first_delivered for partition in await self.partitions())

    async def parked(self, prefix: str) -> list[dict[str, Any]]:
        """Return the rejected events in the `ParkedEvents` table whose body or id contains `prefix`."""
        rows = []
        try:
            async for row in self.tables.get_table_client(_PARKED).list_entities():
                if prefix in row.get("Message", "") or prefix.encode() in bytes(row.get("Body", b"")):
                    rows.append(dict(row))
        except ResourceNotFoundError:
            return []
        return rows

    async def blob(self, container: str, name: str) -> bytes:
        download = await self.blobs.get_blob_client(container, name).download_blob()
        return bytes(await download.readall())
