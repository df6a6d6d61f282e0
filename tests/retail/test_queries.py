"""Tests the sample's queries across partitions against the Cosmos DB stand-in."""

from contextlib import aclosing, closing

import pytest

from function_app import app
from local.cosmos import Cosmos, Fault
from shared.app import Runtime
from shared.idempotency import Create, TransientFailure
from shared.retail import queries as module
from shared.retail.closing import WAREHOUSE_DAY
from shared.retail.entities import stock
from tests.support.topology import SHOP_TOPOLOGY


async def test_the_queries_find_days_in_all_partitions_and_pages(monkeypatch):
    days = ["2026-02-01/b", "2026-01-31/b", *["2026-01-31/a"] * 5, 7]
    monkeypatch.setattr(module, "_PAGE_SIZE", 2)

    async with Cosmos.serving(topology=SHOP_TOPOLOGY) as cosmos:
        monkeypatch.setenv("CosmosConnection", cosmos.connection_string)
        async with aclosing(Runtime(app, {"CosmosConnection": cosmos.connection_string})) as runtime:
            for number, day in enumerate(days):
                await runtime.stores[stock.name].commit(f"sku-{number}", [Create("m", {"id": "m", WAREHOUSE_DAY: day})])

        with closing(module.Queries()) as queries:
            assert await queries.highest(stock, WAREHOUSE_DAY) == "2026-02-01/b"
            assert await queries.lowest(stock, WAREHOUSE_DAY, above="2026-01-31/a", below="2027") == "2026-01-31/b"
            assert await queries.lowest(stock, WAREHOUSE_DAY, above="2026-01-31/b", below="2026-02-01/b") is None

            found = [document.body["sku"] async for document in queries.having(stock, WAREHOUSE_DAY, "2026-01-31/a")]
            assert sorted(found) == [f"sku-{number}" for number in range(2, 7)]

            cosmos.faults.add(Fault(operation="Query", status=400, times=None))
            with pytest.raises(TransientFailure):
                await queries.highest(stock, WAREHOUSE_DAY)
