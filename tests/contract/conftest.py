"""Fixtures for the store contract tests.

All these tests share one local Cosmos DB emulator and one Azurite server, unless `make test-azure` runs them.
"""

import asyncio
import os
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass, field
from datetime import datetime, timedelta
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
from shared.parking.storage_account import KeyedAccount, StorageAccount, connect
from shared.stores.cosmos import CosmosStore
from shared.stores.cosmos_account import Account, open_client, open_container
from shared.stores.memory import MemoryStore
from shared.stores.table import TableStore
from tests.support.topology import SHOP_TOPOLOGY

from .azure_services import AZURE, AzureServices, Place
from .closing import closing


class ShiftedClock(SystemClock):
    """A clock that returns the system time plus an offset. Tests advance it together with the emulator's clock."""

    def __init__(self) -> None:
        self.ahead = 0.0

    def now(self) -> datetime:
        return super().now() + timedelta(seconds=self.ahead)

    async def advance(self, seconds: float) -> None:
        self.ahead += seconds


@dataclass
class Database:
    """A Cosmos DB account and a client that is connected to it."""

    server: Cosmos | None
    """The local emulator, or None for an account in Azure."""
    client: CosmosClient
    container: ContainerProxy
    clock: ShiftedClock = field(default_factory=ShiftedClock)

    async def advance(self, seconds: float) -> None:
        """Move the clocks of the database and of the stores forward together. In Azure, wait instead."""
        if self.server:
            self.server.clock.advance(seconds)
            await self.clock.advance(seconds)
        else:
            await asyncio.sleep(seconds)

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
    advance: Callable[[float], Awaitable[None]]
    charges: bool
    """Whether the store reports the cost of each request in Cosmos DB request units (RU)."""
    partition: str = field(default_factory=lambda: uuid4().hex)
    document_bytes: int = 2 * 1024 * 1024

    @property
    def is_table(self) -> bool:
        return isinstance(self.store, TableStore)

    @property
    def container(self) -> str:
        return self.store.table.table_name if self.is_table else "orders"

    def requests_to_read(self, documents: int) -> list[str]:
        """Return the names of the database requests that the store should make to read this many documents at once."""
        return ["read"] * documents if self.is_table else ["read_many"]


@pytest.fixture(scope="package")
def azure(pytestconfig: pytest.Config) -> AzureServices | None:
    """The real services of `make test-azure`, or None if the tests run against the stand-ins."""
    return pytestconfig.stash.get(AZURE, None)


@asynccontextmanager
async def open_database(azure: AzureServices | None, *, routing_gateway: bool) -> AsyncIterator[Database]:
    async with AsyncExitStack() as exits:
        if azure:
            server, place = None, azure.cosmos
        else:
            serving = Cosmos.serving(topology=SHOP_TOPOLOGY, routing_gateway=routing_gateway)
            server = await exits.enter_async_context(serving)
            place = Place(Account.from_connection_string(server.connection_string), "retail")
        client = await exits.enter_async_context(open_client(place.connection))
        container = await open_container(client, place.name, "orders", partition_key_path="/orderId")
        yield Database(server, client, container)


@pytest_asyncio.fixture(scope="package", loop_scope="package")
async def database(azure: AzureServices | None) -> AsyncIterator[Database]:
    """The stand-in acts as the older of Azure's two gateways, which misreads some ids in a URL."""
    async with open_database(azure, routing_gateway=True) as opened:
        yield opened


@pytest_asyncio.fixture(scope="package", loop_scope="package")
async def newer_gateway() -> AsyncIterator[Database]:
    """A second stand-in, which acts as Azure's newer gateway."""
    async with open_database(None, routing_gateway=False) as opened:
        yield opened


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
            azurite = await start_azurite(launcher, (0, 0, 0), check_api_version=True)
        except PartFailed as reason:
            if "CI" in os.environ:
                raise
            pytest.skip(str(reason))
        yield azurite.connection_string


@pytest.fixture(scope="package")
def tables(azure: AzureServices | None, request: pytest.FixtureRequest) -> Place[StorageAccount]:
    return azure.storage if azure else Place(KeyedAccount(request.getfixturevalue("storage")), "t")


@asynccontextmanager
async def new_table(tables: Place[StorageAccount]) -> AsyncIterator[TableClient]:
    async with closing(connect(tables.connection, table=tables.name + uuid4().hex)) as clients:
        await clients.table.create_table()
        yield clients.table


@pytest_asyncio.fixture(scope="package", loop_scope="package")
async def orders_table(tables: Place[StorageAccount]) -> AsyncIterator[TableClient]:
    async with new_table(tables) as client:
        yield client


@pytest.fixture
def table(orders_table: TableClient) -> Subject:
    """Table storage has no TTL. Rows expire by the store's clock, so that clock can be advanced even in Azure."""
    events: list[Event] = []
    clock = ShiftedClock()
    store = TableStore(table=orders_table, partition_property="orderId", clock=clock, hook=events.append)
    return Subject(store, events, clock.advance, charges=False, document_bytes=480 * 1024)


@pytest.fixture(params=["memory", "cosmos", "table"])
def subject(request: pytest.FixtureRequest) -> Subject:
    return request.getfixturevalue(request.param)


@pytest.fixture(params=["memory", "cosmos"])
def indexed(request: pytest.FixtureRequest, memory: Subject, cosmos: Subject) -> Subject:
    """Run a test once for each store that can query across partitions. Table storage is left out."""
    return memory if request.param == "memory" else cosmos


@pytest.fixture(autouse=True)
def clear_faults(azure: AzureServices | None, request: pytest.FixtureRequest) -> None:
    """Remove any injected faults that an earlier test left unused."""
    if not azure:
        request.getfixturevalue("database").server.faults.clear()
