"""Reads the Event Hubs ownership and checkpoint blobs that the Functions host keeps in the app's storage account."""

from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime

from azure.core.exceptions import ResourceNotFoundError

from .services import Services

_CONTAINER = "azure-webjobs-eventhub"
"""The blob container in which the Functions host stores Event Hubs checkpoints.

The name comes from `EventHubOptions` in the Azure/azure-sdk-for-net repository. The format of the blob names comes from
`BlobCheckpointStoreInternal` in the same repository.
"""


@dataclass(slots=True)
class Reading:
    """The ownership and checkpoint of one partition in one consumer group."""

    owned_at: datetime | None = None
    """When the owner last renewed its ownership, or None if the partition has no owner."""
    read: int | None = None
    """The sequence number in the checkpoint, or None before the first checkpoint."""
    read_at: datetime | None = None
    """When the checkpoint was written."""


async def readings(services: Services, hub: str, group: str) -> Mapping[str, Reading]:
    """Read the ownership and checkpoint of each partition, keyed by partition id.

    The result is empty if the consumer group has never read the hub. SDK exceptions are not caught.
    """
    found: dict[str, Reading] = {}
    storage = services.runtime.clients.storage(_CONTAINER)
    try:
        with suppress(ResourceNotFoundError):
            async for blob in storage.container.list_blobs(include=["metadata"]):
                values, (_, *place, kind, partition) = blob.metadata or {}, blob.name.split("/")
                if place != [hub.lower(), group.lower()]:
                    continue
                reading = found.setdefault(partition, Reading())
                if kind == "ownership" and values.get("ownerid"):
                    reading.owned_at = blob.last_modified
                elif kind == "checkpoint" and (number := values.get("sequencenumber")):
                    reading.read, reading.read_at = int(number), blob.last_modified
    finally:
        await storage.close()
    return found
