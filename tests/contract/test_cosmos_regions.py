"""Tests that a handler's result does not depend on a second region that lags, at any accepted consistency level."""

import asyncio
import json
from contextlib import AsyncExitStack
from functools import partial
from uuid import uuid4

import aiohttp
import pytest
import pytest_asyncio
from aiohttp import web
from aiohttp.test_utils import RawTestServer
from azure.cosmos._endpoint_discovery_retry_policy import EndpointDiscoveryRetryPolicy
from yarl import URL

from local.cosmos import Fault
from shared.app import IdempotentApp
from shared.app.wiring.runtime import Runtime
from shared.idempotency import Create, Delivery, Processed, Refused, TransientFailure
from shared.stores.cosmos_regions import account_regions

pytestmark = pytest.mark.asyncio(loop_scope="package")

LEVELS = ["Strong", "Session", "BoundedStaleness"]
LEVEL_HEADER = "x-ms-consistency-level"


async def pay(message: dict, work):
    if order := await work.get("order"):
        work.upsert(order | {"paid": True})
        return "paid"
    if message["refuses"]:
        raise Refused("There is no such order.")
    return "skipped"


class Account:
    """Presents the stand-in as an account with regions. Its paused replica is the data of a read-only region."""

    def __init__(self, database, session, exits):
        self.database = database
        self.session = session
        self.exits = exits
        self.endpoints = {}
        self.failing_reads = 0
        self.regions_read = set()
        self.listed_as_writable = 1
        self.account_seconds = 0
        """How long a read of the account takes."""

    async def start(self, level, regions=("West", "East")):
        """Start a worker, and let it process a first message. The first of `regions` accepts writes."""
        self.level = level
        self.regions = list(regions)
        for name in ("global", *regions):
            server = await self.exits.enter_async_context(RawTestServer(partial(self.respond, name)))
            self.endpoints[name] = str(server.make_url("/"))

        app = IdempotentApp(database="retail")
        app.on_queue("payments", container=app.container("orders", partition_key="/orderId"), partition="order")(pay)
        connection = f"AccountEndpoint={self.endpoints['global']};AccountKey={self.database.server.key};"
        runtime = Runtime(app, {"CosmosConnection": connection})
        self.exits.push_async_callback(runtime.clients.close)
        self.consumer = runtime.consumers["payments"].consumer
        await self.deliver(uuid4().hex)
        self.client = await runtime.clients.cosmos()
        self.exits.push_async_callback(self.finish_refresh)

    async def finish_refresh(self):
        """The SDK connects in the background, and asyncio leaks a connection that arrives while a server closes."""
        if task := self.client.client_connection._global_endpoint_manager.refresh_task:
            await task

    async def refresh(self):
        """Let the SDK read the account again, as it does every five minutes."""
        connection = self.client.client_connection
        await connection._global_endpoint_manager.force_refresh_on_startup(await connection.GetDatabaseAccount())

    async def deliver(self, order, *, refuses=False):
        body = json.dumps({"order": order, "refuses": refuses}).encode()
        return await self.consumer.consume(Delivery(source="payments", message_id="m", body=body), retry_budget=60)

    async def unreplicated_order(self):
        order = uuid4().hex
        self.database.server.replica.pause()
        await self.database.store().commit(order, [Create("order", {})])
        return order

    async def respond(self, region, request):
        headers = request.headers.copy()
        body = await request.read()
        is_read_only = region in self.regions[1:]
        if is_read_only and "x-ms-cosmos-is-batch-request" in headers:
            return web.json_response({"code": "Forbidden"}, status=403, headers={"x-ms-substatus": "3"})

        if "/docs/" in request.path:
            self.regions_read.add(region)
            if self.failing_reads and not is_read_only:
                self.failing_reads -= 1
                request.transport.abort()
                return web.Response()

        if headers.setdefault(LEVEL_HEADER, self.level) == "BoundedStaleness" and is_read_only:
            headers[LEVEL_HEADER] = "Eventual"
            headers.pop("x-ms-session-token", None)

        url = URL(self.database.server.endpoint.rstrip("/") + request.raw_path, encoded=True)
        async with self.session.request(request.method, url, headers=headers, data=body) as response:
            if request.path == "/":
                await asyncio.sleep(self.account_seconds)
                return web.json_response(await response.json() | self.properties())
            return web.Response(status=response.status, headers=response.headers, body=await response.read())

    def properties(self):
        locations = [{"name": name, "databaseAccountEndpoint": self.endpoints[name]} for name in self.regions]
        return {
            "writableLocations": locations[: self.listed_as_writable],
            "readableLocations": locations,
            "userConsistencyPolicy": {"defaultConsistencyLevel": self.level},
        }


@pytest_asyncio.fixture(loop_scope="package")
async def account(database, monkeypatch):
    monkeypatch.setattr(EndpointDiscoveryRetryPolicy, "Retry_after_in_milliseconds", 100)
    async with aiohttp.ClientSession() as session, AsyncExitStack() as exits:
        exits.callback(database.server.replica.resume)
        yield Account(database, session, exits)


@pytest.mark.parametrize("refuses", [False, True])
@pytest.mark.parametrize("level", LEVELS)
async def test_a_message_is_applied_after_a_read_fails_in_the_write_region(account, level, refuses):
    await account.start(level)
    order = await account.unreplicated_order()
    account.failing_reads = 2  # aiohttp repeats a GET once.

    assert await account.deliver(order, refuses=refuses) == Processed("paid")
    assert account.regions_read == ({"West"} if level == "BoundedStaleness" else {"West", "East"})


@pytest.mark.parametrize("refuses", [False, True])
@pytest.mark.parametrize("level", LEVELS)
async def test_a_message_is_applied_before_the_worker_knows_of_a_new_write_region(account, level, refuses):
    await account.start(level)
    account.regions.reverse()
    order = await account.unreplicated_order()

    assert await account.deliver(order, refuses=refuses) == Processed("paid")


@pytest.mark.parametrize("refuses", [False, True])
@pytest.mark.parametrize("level", LEVELS)
async def test_a_message_is_applied_if_the_worker_has_read_the_account_during_a_failover(account, level, refuses):
    """Both regions are writable then, so the SDK repeats a write in the second before it knows of the change."""
    await account.start(level)
    account.listed_as_writable = 2
    await account.refresh()

    account.listed_as_writable = 1
    account.regions.reverse()
    account.account_seconds = 0.3
    order = await account.unreplicated_order()

    assert await account.deliver(order, refuses=refuses) == Processed("paid")


async def test_reads_follow_the_write_region(account):
    await account.start("BoundedStaleness")
    account.regions.reverse()
    await account.deliver(uuid4().hex)
    account.regions_read.clear()

    assert await account.deliver(await account.unreplicated_order()) == Processed("paid")
    assert account.regions_read == {"East"}


@pytest.mark.parametrize(
    ("level", "regions", "confirmation"),
    [
        ("Strong", ["West"], []),
        ("Strong", ["West", "East"], []),
        ("Session", ["West"], ["Batch", "Query"]),
        ("Session", ["West", "East"], ["Batch", "Query"]),
        ("BoundedStaleness", ["West"], []),
        ("BoundedStaleness", ["West", "East"], ["Batch", "Query"]),
    ],
)
async def test_only_a_read_that_can_be_stale_is_confirmed(account, database, level, regions, confirmation):
    await account.start(level, regions)
    order = uuid4().hex

    assert await account.deliver(order) == Processed("skipped")
    assert [request.operation for request in database.requests(order)] == ["Read", *confirmation, "Batch"]


async def test_a_failure_to_read_the_regions_is_transient(database):
    database.server.faults.add(Fault(operation="ReadAccount", status=403, times=None))
    with pytest.raises(TransientFailure, match="403"):
        await account_regions(database.container, sign_in="")
