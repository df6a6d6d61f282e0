"""What the Functions host keeps of event hubs in the app's storage account: who reads a partition, and how far."""

from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime

from azure.core.exceptions import ResourceNotFoundError

from .services import Services

_CONTAINER = "azure-webjobs-eventhub"
"""Azure/azure-sdk-for-net, `EventHubOptions`; the names of its blobs are in `BlobCheckpointStoreInternal`."""


@dataclass(slots=True)
class Reading:
    """Of one partition, through one consumer group."""

    owned_at: datetime | None = None
    """When its owner was last heard of; None where it has none."""
    read: int | None = None
    """The last event that is done; None before the first checkpoint."""
    read_at: datetime | None = None
    """When that was noted."""


async def readings(services: Services, hub: str, group: str) -> Mapping[str, Reading]:
    """By partition; none where nobody has read anything yet. Raises what the SDK raises."""
    found: dict[str, Reading] = {}
    storage = services.runtime.clients.storage(_CONTAINER)
    try:
        with suppress(ResourceNotFoundError):
            async for blob in storage.container.list_blobs(include=["metadata"]):
                told, (_, *place, kind, partition) = blob.metadata or {}, blob.name.split("/")
                if place != [hub.lower(), group.lower()]:
                    continue
                reading = found.setdefault(partition, Reading())
                if kind == "ownership" and told.get("ownerid"):
                    reading.owned_at = blob.last_modified
                elif kind == "checkpoint" and (number := told.get("sequencenumber")):
                    reading.read, reading.read_at = int(number), blob.last_modified
    finally:
        await storage.close()
    return found
