"""Tests how the Cosmos DB and in-memory stores find documents across partitions, by an indexed field or by id."""

from collections import Counter
from dataclasses import replace
from uuid import uuid4

import pytest
import pytest_asyncio
from azure.cosmos import PartitionKey

from local.cosmos import Fault
from shared.idempotency import IndexedStore, TransientFailure
from shared.stores.cosmos import CosmosStore
from shared.stores.memory import MemoryStore

from .conftest import Database
from .documents import create

pytestmark = pytest.mark.asyncio(loop_scope="package")
SEVERAL_RANGES = 30_000
"""A throughput in RU/s at which the container has five physical partitions, all of which a query must visit."""


@pytest_asyncio.fixture(loop_scope="package")
async def cosmos(database: Database) -> CosmosStore:
    """A store with a new container, so that documents from other tests do not appear in queries."""
    retail = database.client.get_database_client("retail")
    container = await retail.create_container(uuid4().hex, PartitionKey("/orderId"), offer_throughput=SEVERAL_RANGES)
    return database.store(container=container)


@pytest.fixture(params=["memory", "cosmos"])
def store(request: pytest.FixtureRequest, cosmos: CosmosStore) -> IndexedStore:
    return MemoryStore("orderId") if request.param == "memory" else cosmos


async def create_with_days(store: IndexedStore, *values: object) -> None:
    """For each value, create a document with that value in its `day` field, in a partition of its own."""
    for n, value in enumerate(values):
        await store.commit(f"p{n}", [create(f"d{n}", day=value)])


async def test_lowest_and_highest_find_values_in_order(store: IndexedStore) -> None:
    """`lowest` excludes both of its bounds.

    The loop passes each result as the next lower bound, so it finds a value only once even if two documents have it.
    """
    await create_with_days(store, "2026-02-01/b", "2026-01-31/b", "2026-01-31/a", "2026-01-31/a", None, 7)
    found, last = [], ""
    while last := await store.lowest("day", above=last, below="2026-02-01/b") or "":
        found.append(last)
    assert found == ["2026-01-31/a", "2026-01-31/b"]
    assert await store.highest("day") == "2026-02-01/b"


async def test_values_that_are_not_strings_are_not_found(store: IndexedStore) -> None:
    await create_with_days(store, None, 7, {"a": "b"})
    assert await store.highest("day") is None
    assert await store.lowest("day", above="", below="3") is None
    assert [document async for document in store.having("day", "7")] == []


async def test_having_returns_all_matches_across_several_pages(store: IndexedStore) -> None:
    for part in range(21):
        await store.commit(f"p{part}", [create(f"d{n}", day="x" if part else "y") for n in range(60)])
    found = [document async for document in store.having("day", "x")]
    assert len(found) == 1200
    assert {document.body["day"] for document in found} == {"x"}


async def test_a_failed_query_is_transient(cosmos: CosmosStore, database: Database) -> None:
    database.server.faults.add(Fault(operation="Query", status=503, times=9))
    with pytest.raises(TransientFailure):
        await cosmos.highest("day")


@pytest.mark.parametrize(("places", "calls"), [(39, {"read": 39}), (40, {"read_many": 5})])
async def test_read_across_uses_a_query_only_for_many_documents(cosmos, places, calls) -> None:
    """Each of the five physical partitions charges for a query, so point reads are cheaper for a few documents."""
    operations = Counter[str]()
    store = replace(cosmos, hook=lambda event: operations.update([event.operation]))
    await store.commit("p7", [create("level")])
    operations.clear()
    assert set(await store.read_across([(f"p{n}", "level") for n in range(places)])) == {("p7", "level")}
    assert operations == calls
