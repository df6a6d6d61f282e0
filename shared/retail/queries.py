"""Queries an indexed text field across partitions, with the sample's own Cosmos DB client.

The library reads only within one partition. The client blocks, so each request runs in a thread.
"""

import asyncio
import json
import os
import threading
from collections.abc import AsyncIterator, Callable, Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Any

from azure.core.exceptions import AzureError

from ..app import Container
from ..idempotency import Document, TransientFailure

if TYPE_CHECKING:
    from azure.cosmos import CosmosClient, DatabaseProxy

TOPOLOGY_FILE = Path(__file__).parents[2] / "topology.json"
_TIMEOUTS: dict[str, Any] = {"timeout": 10, "read_timeout": 10}
"""In seconds, for one page."""
_PAGE_SIZE = 1_000


class Queries:
    """Connects on first use. Each query raises `TransientFailure` if a request fails.

    A field's name becomes part of the SQL, so it must never come from a message.
    """

    def __init__(self) -> None:
        self._client: CosmosClient | None = None
        self._database: DatabaseProxy | None = None
        self._connecting = threading.Lock()

    async def lowest(self, container: Container, field: str, *, above: str, below: str) -> str | None:
        """Return the field's lowest value between two exclusive bounds, or None if there is none."""
        query = f"SELECT TOP 1 * FROM c WHERE c.{field} > @above AND c.{field} < @below ORDER BY c.{field}"  # noqa: S608
        values = [item[field] async for item in self._items(container, query, above=above, below=below)]
        return values[0] if values else None

    async def highest(self, container: Container, field: str) -> str | None:
        """Return the field's highest value, or None if no document has the field."""
        query = f"SELECT TOP 1 * FROM c WHERE c.{field} > @above ORDER BY c.{field} DESC"  # noqa: S608
        values = [item[field] async for item in self._items(container, query, above="")]
        return values[0] if values else None

    async def having(self, container: Container, field: str, value: str) -> AsyncIterator[Document]:
        """Yield all documents whose field has this value, in any order. They are read one page at a time."""
        query = f"SELECT * FROM c WHERE c.{field} = @value"  # noqa: S608
        async for item in self._items(container, query, value=value):
            body = {name: content for name, content in item.items() if not name.startswith("_")}
            yield Document(id=item["id"], body=body, etag=item["_etag"])

    def close(self) -> None:
        if self._client:
            self._client.close()

    async def _items(self, container: Container, query: str, **values: str) -> AsyncIterator[dict[str, Any]]:
        pages = self._pages(container, query, values)
        while (page := await _in_thread(lambda: next(pages, None))) is not None:
            for item in page:
                yield item

    def _pages(self, container: Container, query: str, values: dict[str, str]) -> Iterator[list[dict[str, Any]]]:
        parameters: list[dict[str, object]] = [{"name": f"@{name}", "value": value} for name, value in values.items()]
        proxy = self._connected().get_container_client(container.name)
        items = proxy.query_items(
            query, parameters=parameters, enable_cross_partition_query=True, max_item_count=_PAGE_SIZE, **_TIMEOUTS
        )
        for page in items.by_page():
            yield list(page)

    def _connected(self) -> "DatabaseProxy":
        with self._connecting:
            if self._database is None:
                self._client = _connect()
                self._database = self._client.get_database_client(json.loads(TOPOLOGY_FILE.read_bytes())["database"])
            return self._database


def _connect() -> "CosmosClient":
    # Only the close of day needs these imports, so the other functions start without them.
    from azure.cosmos import CosmosClient
    from azure.identity import DefaultAzureCredential

    settings = os.environ
    if connection_string := settings.get("CosmosConnection"):
        return CosmosClient.from_connection_string(connection_string, **_TIMEOUTS)

    endpoint = settings.get("CosmosConnection__accountEndpoint")
    if not endpoint:
        raise TransientFailure("Set CosmosConnection or CosmosConnection__accountEndpoint.")

    client_id = settings.get("CosmosConnection__clientId")
    credential = DefaultAzureCredential(managed_identity_client_id=client_id, connection_timeout=5, read_timeout=10)
    return CosmosClient(endpoint, credential, **_TIMEOUTS)


async def _in_thread[T](request: Callable[[], T]) -> T:
    try:
        return await asyncio.to_thread(request)
    except AzureError as error:
        raise TransientFailure(f"A query across partitions failed with {type(error).__name__}.") from error
