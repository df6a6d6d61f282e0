"""A running host with the Cosmos DB sample app, a container nobody else watches, and what the app wrote down."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from datetime import timedelta
from itertools import count
from pathlib import Path
from typing import Any

import aiohttp
from azure.cosmos import PartitionKey
from azure.cosmos.aio import ContainerProxy, CosmosClient, DatabaseProxy
from azure.cosmos.exceptions import CosmosResourceNotFoundError

from local.host.host import FunctionsHost
from tests.support.host_stage import HostStage, recording_settings
from tests.support.waiting import eventually

COSMOS_APP = Path(__file__).parent / "cosmos_app"
NAMES = count()


@dataclass
class Watched:
    """A container and where its leases are."""

    connection: str
    database: DatabaseProxy
    container: ContainerProxy
    name: str

    async def put(self, *ids: str, **more: Any) -> None:
        """Writes documents one after the other."""
        for each in ids:
            await self.container.upsert_item({"id": each, "pk": "p", **more})

    async def leases(self, function: str) -> list[dict[str, Any]]:
        """The leases of one function, none while their container is not there yet."""
        container = self.database.get_container_client(f"{self.name}-leases")
        query = f"SELECT * FROM c WHERE STARTSWITH(c.id, '{function}') AND IS_DEFINED(c.LeaseToken)"  # noqa: S608
        try:
            return [each async for each in container.query_items(query, continuation_token_limit=4)]
        except CosmosResourceNotFoundError:
            return []

    async def checkpoint(self, function: str) -> str | None:
        """Where the function's one range goes on, None before its first checkpoint."""
        return next((each["ContinuationToken"] for each in await self.leases(function)), None)


@dataclass
class CosmosStage(HostStage):
    watched: Watched

    def seen(self, function: str) -> list[dict[str, Any]]:
        return self.records(function=function)

    def pages(self, function: str) -> list[list[str]]:
        """The ids of each page."""
        return [[document["id"] for document in each["documents"]] for each in self.seen(function)]

    async def sees(self, function: str, number: int) -> list[list[str]]:
        """Waits until that many pages have come."""
        await self.wait_for_records(number, function=function)
        return self.pages(function)

    async def checkpointed(self, function: str, before: str | None = None) -> str:
        """Waits until the checkpoint is another one than before."""

        async def moved() -> str | None:
            now = await self.watched.checkpoint(function)
            return now if now != before else None

        return await eventually(moved)

    async def retried(self, function: str, number: int) -> None:
        """Moves the clock until that many pages have come; the host may still be on its way to wait."""

        async def begun() -> bool:
            if len(self.seen(function)) < number:
                self.host.advance_clock(timedelta(hours=1))
            return len(self.seen(function)) >= number

        await eventually(begun)

    async def status(self) -> str:
        """The host's state, over the wire."""
        async with aiohttp.ClientSession() as session, session.get(f"{self.host.url}/admin/host/status") as answer:
            return str((await answer.json())["state"])


@asynccontextmanager
async def watching(client: CosmosClient, connection: str) -> AsyncIterator[Watched]:
    """A container of its own."""
    name = f"things{next(NAMES)}"
    database = await client.create_database_if_not_exists("shop")
    container = await database.create_container(name, PartitionKey("/pk"), default_ttl=-1)
    yield Watched(connection, database, container, name)


@asynccontextmanager
async def staged_feed(
    watched: Watched, folder: Path, *, ahead: timedelta = timedelta(), app: Path = COSMOS_APP
) -> AsyncIterator[CosmosStage]:
    """A host whose clock is so far ahead."""
    seen = folder / "seen.jsonl"
    settings = {
        "Database": watched.connection,
        "WATCHED": watched.name,
        "LEASES": f"{watched.name}-leases",
        **recording_settings(seen),
    }
    host = FunctionsHost(app, settings)
    host.advance_clock(ahead)
    try:
        await host.start()
        yield CosmosStage(host, seen, watched)
    finally:
        await host.stop()
