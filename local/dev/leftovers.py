"""Clears what the host of an earlier run of `dev` has left in storage, and what would hold up the next one."""

import asyncio
from contextlib import suppress

from azure.core.exceptions import ResourceNotFoundError
from azure.storage.blob.aio import BlobLeaseClient, BlobServiceClient

from ..host.storage import HOSTS_CONTAINER
from ..stack.channel import CONTROL_SECONDS

_CHECKPOINTS = "azure-webjobs-eventhub"
"""The blob container in which the Functions host keeps Event Hubs checkpoints."""


async def clear_leftovers(connection_string: str, *, has_events: bool) -> None:
    """Free the hubs' partitions and the timers' locks, which a killed host still owns.

    Unless the hubs have kept their events, delete the checkpoints too, because they would skip new events.
    """
    async with asyncio.timeout(CONTROL_SECONDS), BlobServiceClient.from_connection_string(connection_string) as storage:
        checkpoints = storage.get_container_client(_CHECKPOINTS)
        with suppress(ResourceNotFoundError):
            for name in [name async for name in checkpoints.list_blob_names()]:
                if "/ownership/" in name or not has_events:
                    await checkpoints.delete_blob(name)

        hosts = storage.get_container_client(HOSTS_CONTAINER)
        with suppress(ResourceNotFoundError):
            async for lock in hosts.list_blobs("locks/"):
                if lock.lease.state == "leased":
                    await BlobLeaseClient(hosts.get_blob_client(lock.name)).break_lease(lease_break_period=0)
