"""The way to the table and the container of parked events: with a connection string, or without a key.

The SDKs are a tenth of what the app imports, and most instances never park an event: who connects imports them.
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
"""The SDKs would wait up to a minute, unseen, inside the invocation. The trigger's retry policy waits better."""


@dataclass(frozen=True, slots=True)
class KeyedAccount:
    """A storage account and its key."""

    connection_string: str = field(repr=False)
    """`AccountName=…;AccountKey=…`, with endpoints where they are not Azure's, or `UseDevelopmentStorage=true`."""


@dataclass(frozen=True, slots=True)
class KeylessAccount:
    """A storage account in Azure's public cloud, entered as the managed identity or the developer who is signed in."""

    name: str
    """Of the account."""
    client_id: str | None = None
    """Client id of a user-assigned managed identity; None for whatever identity there is."""
    blob_uri: str | None = None
    """Replaces the blob endpoint derived from the name."""
    table_uri: str | None = None
    """Replaces the table endpoint derived from the name."""


type StorageAccount = KeyedAccount | KeylessAccount


@dataclass(frozen=True, slots=True)
class Clients:
    """Connect on first use, and stay connected until they are closed."""

    table: "TableClient"
    """`ParkedEvents`, unless another was asked for."""
    container: "ContainerClient"
    """`parked-events`, unless another was asked for."""
    identity: DefaultAzureCredential | ManagedIdentityCredential | None = None
    """Where both get their tokens, if they need any."""

    async def close(self) -> None:
        await self.table.close()
        await self.container.close()
        if self.identity:
            await self.identity.close()


def connect(account: StorageAccount, container: str = CONTAINER, table: str = TABLE) -> Clients:
    """Clients for an account. Nothing is sent yet. Raises `ValueError` for a connection string that is none.

    `container` and `table` default to those of parked events.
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
