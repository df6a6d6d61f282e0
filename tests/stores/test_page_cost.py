"""Counts the requests and bytes of a sorted page on Cosmos DB, with the lists of `bench/pages.py`."""

import pytest
from azure.cosmos.exceptions import CosmosHttpResponseError

from bench import pages
from local.cosmos import Cosmos
from shared.idempotency.documents.pages import Order
from shared.stores.cosmos_account import Account, open_client


@pytest.fixture
async def server():
    async with Cosmos.serving() as running:
        yield running


@pytest.fixture
async def store(server):
    async with open_client(Account.from_connection_string(server.connection_string)) as client:
        yield await pages.cosmos_store(client)


@pytest.mark.parametrize(("values", "requests"), [("all different", 1), ("all equal", 2), ("all missing", 2)])
async def test_a_page_costs_the_same_at_1000_and_10000_documents(server, store, values, requests):
    sizes = {}
    for count in (1_000, 10_000):
        partition = await pages.fill(store, values, count)
        order = await pages.order_after_middle(store, partition, count)
        server.requests.clear()

        await pages.read_page(store, partition, order, count)
        sizes[count] = [request.response_bytes for request in server.requests.entries()]

    assert sizes[10_000] == sizes[1_000]
    assert len(sizes[1_000]) == requests


async def test_the_stand_in_refuses_a_page_without_an_index(store):
    with pytest.raises(CosmosHttpResponseError, match="order-by item is excluded"):
        await store.find_sorted("ann", {}, Order.parse("cents", None), limit=1)
