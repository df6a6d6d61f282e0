"""How far the app has read an event hub: what the broker has, held against the checkpoints."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from typing import Self

from azure.core.exceptions import ResourceNotFoundError
from azure.eventhub import parse_connection_string
from azure.storage.blob.aio import ContainerClient

from local.stack import ControlFailed, HubStatistics, Stack

CONSUMER_GROUP = "$Default"
"""As which the app reads."""
CHECKPOINTS = "azure-webjobs-eventhub"
"""The container in which the Event Hubs extension keeps them."""
REWIND_SECONDS = 60.0
"""Partitions are claimed within a few."""
POLL_SECONDS = 0.1
NOTHING_READ = -1
"""Sequence number of a checkpoint before the first event."""


@dataclass(frozen=True, slots=True)
class Situation:
    """How things are at one moment. Only checkpoints are progress: a batch that fails is tried again for ever."""

    hub: HubStatistics = field(compare=False)
    """As the broker counts."""
    checkpoints: dict[str, int]
    """By partition: the sequence number of the last event that is done with."""

    @property
    def behind(self) -> int:
        """Events that no checkpoint has passed yet."""
        return sum(
            max(0, partition.last_sequence_number - self.checkpoints.get(partition.id, NOTHING_READ))
            for partition in self.hub.partitions
        )

    @property
    def is_idle(self) -> bool:
        """Every event is done with."""
        return not self.behind

    def __str__(self) -> str:
        return f"{self.hub.sent} sent, {self.hub.delivered} delivered"


def partition_of(blob_name: str, hub: str) -> str | None:
    """The partition of a hub whose checkpoint this blob is; None when it is anything else, or another reader's.

    Names are namespace/hub/group/checkpoint/partition in small letters, as `BlobCheckpointStore` writes them.
    """
    _, *reader, partition = blob_name.split("/")
    return partition if reader == [hub, CONSUMER_GROUP.lower(), "checkpoint"] else None


@dataclass(frozen=True, slots=True)
class Reader:
    """The app as the reader of one hub. Made by `Reader.of`."""

    stack: Stack
    """Where it runs."""
    hub: str
    """The hub's name."""
    blobs: ContainerClient
    """The container with the checkpoints."""

    @classmethod
    @asynccontextmanager
    async def of(cls, stack: Stack, hub: str) -> AsyncIterator[Self]:
        storage = stack.services.settings()["AzureWebJobsStorage"]
        async with ContainerClient.from_connection_string(storage, CHECKPOINTS) as blobs:
            yield cls(stack, hub, blobs)

    async def look(self) -> Situation:
        """How things are now. Raises ControlFailed, AzureError."""
        # The broker first: a checkpoint cannot lag behind what came later.
        hub = (await self.stack.event_hubs.statistics())[self.hub]
        checkpoints = await self._read_checkpoints()
        return Situation(hub, checkpoints)

    async def rewind(self, function: str, partition: str, sequence_number: int) -> None:
        """Have a partition read again. After a kill or rewind, the host refuses until it has claimed it anew."""
        async with asyncio.timeout(REWIND_SECONDS):
            while True:
                try:
                    return await self.stack.host.rewind(function, partition, sequence_number)
                except ControlFailed:
                    await asyncio.sleep(POLL_SECONDS)

    async def _read_checkpoints(self) -> dict[str, int]:
        """By partition; none before the first is written, for then there is no container."""
        numbers: dict[str, int] = {}
        namespace = parse_connection_string(self.stack.event_hubs.connection_string).fully_qualified_namespace
        prefix = f"{namespace}/{self.hub}/{CONSUMER_GROUP}/checkpoint/".lower()
        try:
            async for blob in self.blobs.list_blobs(prefix, include=["metadata"]):
                if (partition := partition_of(blob.name, self.hub)) is not None:
                    numbers[partition] = int(blob.metadata["sequencenumber"])
        except ResourceNotFoundError:
            return {}
        return numbers
