"""Tests that an open store keeps working after its container was deleted and created again, or restored."""

from collections.abc import AsyncIterator
from contextlib import suppress
from datetime import UTC, datetime

import pytest
import pytest_asyncio
from azure.cosmos import PartitionKey

from local.cosmos import Cosmos
from local.cosmos.faults import Fault
from shared.idempotency import Create, TransientFailure, Upsert
from shared.stores.cosmos_account import Account, open_client, open_container
from shared.stores.cosmos_paging import Query
from tests.contract.conftest import Database
from tests.support.topology import SHOP_TOPOLOGY

pytestmark = pytest.mark.asyncio(loop_scope="package")

EPOCH, FUTURE = datetime(1970, 1, 1, tzinfo=UTC), datetime(2100, 1, 1, tzinfo=UTC)


@pytest_asyncio.fixture(loop_scope="package")
async def own() -> AsyncIterator[Database]:
    """Start a database that no other test uses."""
    async with (
        Cosmos.serving(topology=SHOP_TOPOLOGY) as server,
        open_client(Account.from_connection_string(server.connection_string)) as client,
    ):
        yield Database(server, client, await open_container(client, "retail", "orders", partition_key_path="/orderId"))


async def recreate(database):
    async with open_client(Account.from_connection_string(database.server.connection_string)) as client:
        retail = client.get_database_client("retail")
        await retail.delete_container("orders")
        await retail.create_container("orders", PartitionKey("/orderId"), default_ttl=-1)


async def used_store(database):
    """Return a store that has written and read, so that both it and the SDK hold session tokens."""
    store = database.store()
    for number in range(10):
        await store.commit("p", [Upsert("a", {"number": number})])
    assert await store.read("p", "a")
    return store


async def operator_query(store, text="SELECT * FROM c"):
    return [item async for item in Query(store.container, text).items()]


READS = {
    "read": lambda store: store.read("p", "a"),
    "read_many": lambda store: store.read_many("p", ["a", "b"]),
    "find": lambda store: store.find("p", {"number": 9}, limit=1),
    "sweep": lambda store: store.unsent(EPOCH, FUTURE),
    "claims": lambda store: store.claimed(EPOCH, FUTURE),
    "operator query": operator_query,
    "sorted operator query": lambda store: operator_query(store, "SELECT * FROM c ORDER BY c._ts"),
}


@pytest.mark.parametrize("kind", READS)
async def test_a_recreated_container_can_be_read(own, kind):
    store = await used_store(own)
    await recreate(own)
    if kind in ("sweep", "claims", "sorted operator query"):  # The first sorted query can fail.
        with suppress(TransientFailure):
            await READS[kind](store)
    assert not await READS[kind](store)


async def test_a_store_reads_its_own_writes_in_a_recreated_container(own):
    store = await used_store(own)
    await recreate(own)
    own.server.replica.pause()
    await store.commit("p", [Create("b", {})])
    assert await store.read("p", "b")


@pytest.mark.parametrize("kind", ["read", "read_many", "sweep"])
async def test_tokens_that_are_ahead_of_the_primary_are_dropped(own, kind):
    """A restored container can have its old resource id but a shorter history."""
    store = await used_store(own)
    range_id = (await store.latest_bookmark("p")).partition(":")[0]
    ahead = [range_id] if kind != "sweep" else [str(number) for number in range(10)]
    store._session.observe(200, {"x-ms-session-token": ",".join(f"{each}:-1#5000" for each in ahead)})
    with suppress(TransientFailure):
        await READS[kind](store)
    await READS[kind](store)
    assert await store.read("p", "a")


@pytest.mark.parametrize("kind", ["read", "read_many", "sweep"])
async def test_a_lagging_replica_does_not_make_the_store_forget_its_writes(own, kind):
    store = await used_store(own)
    own.server.replica.pause()
    await store.commit("p", [Create("b", {})])
    own.server.faults.add(Fault(status=404, substatus=1002, times=None))
    with pytest.raises(TransientFailure):
        await READS[kind](store)
    own.server.faults.clear()
    assert await store.read("p", "b")
