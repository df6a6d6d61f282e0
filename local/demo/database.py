"""Reads all documents of some containers, with the real SDK: the app is not asked."""

from collections.abc import AsyncIterator, Iterable, Mapping
from contextlib import asynccontextmanager
from typing import Any, cast

from azure.core.pipeline.transport import AioHttpTransport
from azure.cosmos.aio import CosmosClient, DatabaseProxy

from local.stack import EMULATOR_KEY, Stack

from .documents import MARKER, Document
from .topology import Topology

ATTEMPT_RECORDS = "attemptRecords"

PAGE = 1000
"""Documents in an answer: the most that the service gives."""

MARKER_MEMBERS = ("consumer", "messageId", "deliveryAttempt", "claim")
"""What a ledger asks of a marker; a run can leave more than a hundred thousand."""


@asynccontextmanager
async def open_database(stack: Stack, topology: Topology) -> AsyncIterator[DatabaseProxy]:
    """The app's database, for as long as the block runs."""
    # The developer's proxy settings are not for an address on this machine.
    transport = AioHttpTransport(use_env_settings=False)
    async with CosmosClient(stack.cosmos.endpoint, EMULATOR_KEY, transport=transport) as client:
        yield client.get_database_client(topology.database)


async def read_documents(database: DatabaseProxy, topology: Topology, container: str) -> list[Document]:
    """Everything that is in a container, except attempt records. Raises what the SDK raises.

    A worker that is killed after its commit leaves such a record until its TTL ends. The record is not a result.
    """
    found = database.get_container_client(container).query_items("SELECT * FROM c", max_item_count=PAGE)
    field = topology.partition_fields[container]
    return [
        Document(container, str(content.get(field)), _business(content))
        async for content in found
        if content.get("type") != ATTEMPT_RECORDS
    ]


async def count_documents(database: DatabaseProxy, containers: Iterable[str], query: str) -> int:
    """The sum of what a query that counts answers for each of these containers. Raises what the SDK raises."""
    counts = [
        cast("int", count)  # the SDK declares documents, but SELECT VALUE returns scalars
        for container in containers
        async for count in database.get_container_client(container).query_items(query)
    ]
    return sum(counts)


def _business(content: Mapping[str, Any]) -> dict[str, Any]:
    """What a document says, without what the database adds to each."""
    said = {name: value for name, value in content.items() if not name.startswith("_")}
    if marker := content.get(MARKER):
        said[MARKER] = {name: marker[name] for name in MARKER_MEMBERS if name in marker}
    return said
