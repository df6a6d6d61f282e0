"""Fixtures for the store contract tests. All these tests share one local Cosmos DB emulator and one Azurite server."""

import os
from collections.abc import AsyncIterator, Callable
from contextlib import AsyncExitStack
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from pathlib import Path
from typing import Any
from uuid import uuid4

import aiohttp
import pytest
import pytest_asyncio
from azure.cosmos.aio import ContainerProxy, CosmosClient
from azure.data.tables.aio import TableClient

from local.cosmos import Cosmos, Entry
from local.stack import PartFailed
from local.stack.azurite import start_azurite
from local.stack.launcher import Launcher
from shared.idempotency import Event, SystemClock
from shared.stores.cosmos import CosmosStore
from shared.stores.cosmos_account import Account, open_client, open_container
from shared.stores.memory import MemoryStore
from shared.stores.table import TableStore

TOPOLOGY = Path(__file__).parents[2] / "topology.json"


class ShiftedClock(SystemClock):
    """A clock that returns the system time plus an offset. Tests advance it together with the emulator's clock."""

    def __init__(self) -> None:
        self.ahead = 0.0

    def now(self) -> datetime:
        return super().now() + timedelta(seconds=self.ahead)


@dataclass
class Database:
    """The local Cosmos DB emulator and a client that is connected to it."""

    server: Cosmos
    client: CosmosClient
    container: ContainerProxy
    clock: ShiftedClock = field(default_factory=ShiftedClock)

    def advance(self, seconds: float) -> None:
        """Move the clocks of the database and of the stores forward together."""
        self.server.clock.advance(seconds)
        self.clock.ahead += seconds

    def requests(self, partition: str, operation: str | None = None) -> list[Entry]:
        """Return the requests that the emulator logged for one partition.

        Tests share the emulator, so the full log can include requests that an earlier test left running.
        """
        return [
            entry for entry in self.server.requests.entries(operation=operation) if entry.partition_key == [partition]
        ]

    def store(self, **changes: Any) -> CosmosStore:
        parts = {"container": self.container, "partition_property": "orderId", "clock": self.clock}
        return CosmosStore(**(parts | changes))


@dataclass
class Subject:
    """A store under test, with a partition that no other test uses."""

    store: MemoryStore | CosmosStore | TableStore
    events: list[Event]
    advance: Callable[[float], None]
    charges: bool
    """Whether the store reports the cost of each request in Cosmos DB request units (RU)."""
    partition: str = field(default_factory=lambda: uuid4().hex)
    document_bytes: int = 2 * 1024 * 1024

    @property
    def is_table(self) -> bool:
        return isinstance(self.store, TableStore)

    def requests_to_read(self, documents: int) -> list[str]:
        """Return the names of the database requests that the store should make to read this many documents at once."""
        return ["read"] * documents if self.is_table else ["read_many"]


@pytest_asyncio.fixture(scope="package", loop_scope="package")
async def database() -> AsyncIterator[Database]:
    async with (
        Cosmos.serving(topology=TOPOLOGY) as server,
        open_client(Account.from_connection_string(server.connection_string)) as client,
    ):
        container = await open_container(client, "retail", "orders", partition_key_path="/orderId")
        yield Database(server, client, container)


@pytest.fixture
def memory(database: Database) -> Subject:
    events: list[Event] = []
    store = MemoryStore("orderId", clock=database.clock, hook=events.append, container="orders")
    return Subject(store, events, database.advance, charges=False)


@pytest.fixture
def cosmos(database: Database) -> Subject:
    events: list[Event] = []
    return Subject(database.store(hook=events.append), events, database.advance, charges=True)


@pytest_asyncio.fixture(scope="package", loop_scope="package")
async def storage(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[str]:
    """Start Azurite and yield its connection string.

    If Azurite cannot start, for example because Node is missing, the tests are skipped locally and fail in CI.
    """
    async with AsyncExitStack() as exits:
        session = await exits.enter_async_context(aiohttp.ClientSession())
        launcher = Launcher(exits, session, tmp_path_factory.mktemp("azurite"))
        try:
            azurite = await start_azurite(launcher, (0, 0, 0))
        except PartFailed as reason:
            if "CI" in os.environ:
                raise
            pytest.skip(str(reason))
        yield azurite.connection_string


@pytest_asyncio.fixture(scope="package", loop_scope="package")
async def orders_table(storage: str) -> AsyncIterator[TableClient]:
    async with TableClient.from_connection_string(storage, "orders", retry_total=0) as client:
        await client.create_table()
        yield client


@pytest.fixture
def table(database: Database, orders_table: TableClient) -> Subject:
    events: list[Event] = []
    store = TableStore(table=orders_table, partition_property="orderId", clock=database.clock, hook=events.append)
    return Subject(store, events, database.advance, charges=False, document_bytes=480 * 1024)


@pytest.fixture(params=["memory", "cosmos", "table"])
def subject(request: pytest.FixtureRequest) -> Subject:
    return request.getfixturevalue(request.param)


@pytest.fixture(params=["memory", "cosmos"])
def indexed(request: pytest.FixtureRequest, memory: Subject, cosmos: Subject) -> Subject:
    """Run a test once for each store that can query across partitions. Table storage is left out."""
    return memory if request.param == "memory" else cosmos


@pytest.fixture(autouse=True)
def clear_faults(database: Database) -> None:
    """Remove any injected faults that an earlier test left unused."""
    database.server.faults.clear()
