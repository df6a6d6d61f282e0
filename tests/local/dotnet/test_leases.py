"""Tests that the local host and `func start` can use each other's change feed leases."""

from datetime import UTC, datetime, timedelta

import pytest
from azure.cosmos import PartitionKey
from azure.cosmos.aio import CosmosClient

from local.cosmos import Cosmos
from local.host.change_feed.balancing import leases_to_take
from local.host.change_feed.feed import Feed
from local.host.change_feed.leases import Leases
from local.host.clock import Clock

NEW = {
    "id": "relay..0",
    "version": 0,
    "LeaseToken": "0",
    "FeedRange": {"Range": {"min": "", "max": "FF"}},
    "Owner": None,
    "ContinuationToken": None,
    "properties": {},
    "timestamp": None,
    "Mode": "Incremental Feed",
}
"""A lease as Microsoft.Azure.Cosmos 3.64.0 creates it."""
USED = NEW | {"Owner": "func", "ContinuationToken": '"2"', "timestamp": "2020-12-25T12:54:13.7670054Z"}


@pytest.fixture
async def containers():
    async with Cosmos.serving() as cosmos, CosmosClient(cosmos.endpoint, cosmos.key) as client:
        database = await client.create_database("app")
        yield [await database.create_container(name, PartitionKey("/id")) for name in ("orders", "leases")]


@pytest.mark.parametrize(("stored", "unread"), [(NEW, ["a", "b"]), (USED, ["b"])])
async def test_the_local_host_continues_from_a_dotnet_lease(containers, stored, unread):
    orders, lease_container = containers
    for id in "ab":
        await orders.create_item({"id": id})
    await lease_container.create_item(stored)
    leases = Leases(lease_container, "relay", "local", Clock())
    [free] = leases_to_take(await leases.all(), "local", datetime.now(UTC) - timedelta(minutes=1))
    lease = await leases.acquire(free)
    feed = Feed(orders, (await orders.read())["_rid"], None, from_beginning=True)
    assert [each["id"] for each in (await feed.page(lease.feed_range, lease.continuation)).documents] == unread


async def test_the_local_host_writes_leases_as_dotnet_does(containers):
    orders, lease_container = containers

    async def stored():
        item = await lease_container.read_item(NEW["id"], NEW["id"])
        return {name: value for name, value in item.items() if not name.startswith("_")}

    leases = Leases(lease_container, "relay", "func", Clock())
    await leases.create_missing([each async for each in orders.read_feed_ranges()])
    assert await stored() == NEW
    [lease] = await leases.all()
    lease = await leases.checkpoint(await leases.acquire(lease), '"2"')
    assert await stored() == USED | {"timestamp": f"{lease.timestamp.replace(tzinfo=None).isoformat()}Z"}
