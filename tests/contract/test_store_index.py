"""Tests how the Cosmos DB store reads documents across partitions by id."""

from collections import Counter
from dataclasses import replace
from uuid import uuid4

import pytest
import pytest_asyncio
from azure.cosmos import PartitionKey

from shared.stores.cosmos import CosmosStore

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


@pytest.mark.parametrize(("places", "calls"), [(39, {"read": 39}), (40, {"read_many": 5})])
async def test_read_across_uses_a_query_only_for_many_documents(cosmos, places, calls) -> None:
    """Each of the five physical partitions charges for a query, so point reads are cheaper for a few documents."""
    operations = Counter[str]()
    store = replace(cosmos, hook=lambda event: operations.update([event.operation]))
    await store.commit("p7", [create("level")])
    operations.clear()
    assert set(await store.read_across([(f"p{n}", "level") for n in range(places)])) == {("p7", "level")}
    assert operations == calls
