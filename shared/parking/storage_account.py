"""Connects to the table and blob container that hold parked events (rejected events saved for an operator).

The storage SDKs are imported on first use, to shorten startup. They make up a tenth of the app's imports, and most
instances never park an event.
"""

from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from azure.core.credentials_async import AsyncTokenCredential
from azure.identity.aio import DefaultAzureCredential, ManagedIdentityCredential

if TYPE_CHECKING:
    from azure.data.tables.aio import TableClient
    from azure.storage.blob.aio import ContainerClient

TABLE = "ParkedEvents"
CONTAINER = "parked-events"
_NO_RETRIES = 0
"""Turns off the SDKs' retries, which could silently delay an invocation by up to a minute.

The trigger's retry policy repeats a failed invocation instead.
"""


@dataclass(frozen=True, slots=True)
class KeyedAccount:
    """A storage account that is accessed with an account key."""

    connection_string: str = field(repr=False)
    """`AccountName=…;AccountKey=…`, optionally with custom endpoints, or `UseDevelopmentStorage=true`."""


@dataclass(frozen=True, slots=True)
class KeylessAccount:
    """A storage account that is accessed with a managed identity or as the signed-in developer.

    The endpoints default to those of Azure's public cloud.
    """

    name: str
    client_id: str | None = None
    """The client id of a user-assigned managed identity, or None to use `DefaultAzureCredential`."""
    blob_uri: str | None = None
    """Replaces the blob endpoint derived from the name."""
    table_uri: str | None = None
    """Replaces the table endpoint derived from the name."""


type StorageAccount = KeyedAccount | KeylessAccount


@dataclass(frozen=True, slots=True)
class Clients:
    """The table and blob clients. They connect on first use and stay connected until they are closed."""

    table: "TableClient"
    """The client for the table, which is `ParkedEvents` by default."""
    container: "ContainerClient"
    """The client for the blob container, which is `parked-events` by default."""
    identity: DefaultAzureCredential | ManagedIdentityCredential | None = None
    """The credential that both clients share, or None if they use a connection string."""

    async def close(self) -> None:
        await self.table.close()
        await self.container.close()
        if self.identity:
            await self.identity.close()


def connect(account: StorageAccount, container: str = CONTAINER, table: str = TABLE) -> Clients:
    """Create the clients without sending a request. Raises `ValueError` for an invalid connection string.

    `container` and `table` default to those for parked events.
    """
    from azure.data.tables.aio import TableClient
    from azure.storage.blob.aio import ContainerClient

    match account:
        case KeyedAccount(connection_string=text):
            return Clients(
                TableClient.from_connection_string(text, table, retry_total=_NO_RETRIES),
                ContainerClient.from_connection_string(text, container, retry_total=_NO_RETRIES),
            )
        case KeylessAccount(name=name, client_id=client_id):
            identity = ManagedIdentityCredential(client_id=client_id) if client_id else DefaultAzureCredential()
            credential: AsyncTokenCredential = identity
            return Clients(
                TableClient(
                    account.table_uri or f"https://{name}.table.core.windows.net",
                    table,
                    credential=credential,
                    retry_total=_NO_RETRIES,
                ),
                ContainerClient(
                    account.blob_uri or f"https://{name}.blob.core.windows.net",
                    container,
                    credential,
                    retry_total=_NO_RETRIES,
                ),
                identity,
            )
