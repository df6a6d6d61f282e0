"""The change feed: order, pages, resuming."""

import asyncio
import datetime
from collections.abc import Iterator
from typing import Any

import azure.cosmos
from azure.cosmos.aio import ContainerProxy, CosmosClient

from local.cosmos import Cosmos

from .conftest import TOPOLOGY
from .outcomes import ORDER, Refused, create, document, outcome


async def changes(container: ContainerProxy, **options: Any) -> list[str]:
    return [item["id"] async for item in container.query_items_change_feed(**options)]


async def test_latest_versions_in_the_order_of_writing(orders: ContainerProxy) -> None:
    """Each live item appears once, where it was last written; deleted ones do not."""
    for id_ in ("a", "b", "c"):
        await orders.create_item(document(id_))
    await orders.upsert_item(document("a", n=2))
    await orders.delete_item("b", ORDER)
    assert await changes(orders, start_time="Beginning") == ["c", "a"]
    assert await changes(orders, start_time="Beginning", partition_key=ORDER) == ["c", "a"]
    assert await changes(orders, start_time="Beginning", partition_key="another") == []


async def test_a_page_never_splits_a_transaction(orders: ContainerProxy) -> None:
    """With pages of two, the five documents of a batch still come together."""
    for batch in range(3):
        await orders.execute_item_batch([create(f"{batch}-{n}") for n in range(5)], ORDER)
    pages = orders.query_items_change_feed(start_time="Beginning", partition_key=ORDER, max_item_count=2).by_page()
    sizes = [len([item async for item in page]) async for page in pages]
    assert [size for size in sizes if size] == [5, 5, 5]


async def test_a_continuation_brings_only_what_is_new(orders: ContainerProxy) -> None:
    """The token of one reading starts the next."""
    await orders.execute_item_batch([create("a"), create("b")], ORDER)
    pages = orders.query_items_change_feed(start_time="Beginning", partition_key=ORDER).by_page()
    assert sorted([item["id"] async for page in pages async for item in page]) == ["a", "b"]
    token = pages.continuation_token
    assert await changes(orders, continuation=token) == []
    await orders.upsert_item(document("a", n=2))
    assert await changes(orders, continuation=token) == ["a"]


async def test_from_now_on(orders: ContainerProxy) -> None:
    """A feed that starts now does not show the past."""
    await orders.create_item(document("past"))
    assert await changes(orders, start_time="Now", partition_key=ORDER) == []
    token = orders.client_connection.last_response_headers["etag"]  # where the SDK leaves it after an empty feed
    await orders.create_item(document("future"))
    assert await changes(orders, continuation=token) == ["future"]


async def test_expired_items_are_not_in_it(cosmos: Cosmos, orders: ContainerProxy) -> None:
    """An item that expires before it is read never appears, and its expiry is no change."""
    await orders.create_item(document("a", ttl=60))
    await orders.create_item(document("b"))
    cosmos.clock.advance(60)
    assert await changes(orders, start_time="Beginning") == ["b"]


async def test_from_a_point_in_time(cosmos: Cosmos, orders: ContainerProxy) -> None:
    """A feed that starts at a time has what was written since."""
    await orders.create_item(document("before"))
    cosmos.clock.advance(3600)
    start = datetime.datetime.fromtimestamp(cosmos.clock.now() - 60, datetime.UTC)
    await orders.create_item(document("after"))
    assert await changes(orders, start_time=start) == ["after"]
    assert await changes(orders, start_time=start, partition_key=ORDER) == ["after"]


async def test_pages_keep_to_their_size_where_transactions_allow(orders: ContainerProxy) -> None:
    """A page ends before the transaction that would make it too long; a transaction alone may be."""
    for id_ in ("a", "b", "c"):
        await orders.create_item(document(id_))
    await orders.execute_item_batch([create(f"x{n}") for n in range(5)], ORDER)
    await orders.create_item(document("d"))
    pages = orders.query_items_change_feed(start_time="Beginning", max_item_count=2).by_page()
    found = [sorted([item["id"] async for item in page]) async for page in pages]
    assert found == [["a", "b"], ["c"], ["x0", "x1", "x2", "x3", "x4"], ["d"]]


async def test_a_page_is_no_larger_than_four_megabytes(orders: ContainerProxy) -> None:
    """Whatever number of items is asked for, an answer ends at 4 MB; queries keep to that, too."""
    for n in range(5):
        await orders.create_item(document(f"{n}", text="x" * 1_500_000))
    feed = orders.query_items_change_feed(start_time="Beginning", max_item_count=100).by_page()
    query = orders.query_items(
        "SELECT * FROM c", partition_key=ORDER, max_item_count=100, continuation_token_limit=4
    ).by_page()
    for pages in (feed, query):
        assert [len([item async for item in page]) async for page in pages] == [2, 2, 1]


async def test_all_documents_of_a_transaction_have_its_lsn(orders: ContainerProxy) -> None:
    """`_lsn` names the transaction: one for a batch, a later one for each write after it."""
    await orders.execute_item_batch([create("a"), create("b")], ORDER)
    await orders.create_item(document("c"))
    lsns = {item["id"]: item["_lsn"] async for item in orders.query_items_change_feed(start_time="Beginning")}
    assert lsns["a"] == lsns["b"] < lsns["c"]


async def orders_of_batches(seed: int) -> list[list[str]]:
    """In which order the feed gives the documents of four batches of six."""
    async with (
        Cosmos.serving(topology=TOPOLOGY, seed=seed) as cosmos,
        CosmosClient(cosmos.endpoint, cosmos.key) as client,
    ):
        orders = client.get_database_client("retail").get_container_client("orders")
        for batch in range(4):
            await orders.execute_item_batch([create(f"{batch}{n}") for n in range(6)], ORDER)
        found = await changes(orders, start_time="Beginning", partition_key=ORDER)
    return [found[start : start + 6] for start in range(0, 24, 6)]


async def test_inside_a_transaction_there_is_no_order_to_rely_on() -> None:
    """Transactions come in their order, documents inside them shuffled: anew by another seed, again by the same."""
    first, again, other = [await orders_of_batches(seed) for seed in (1, 1, 2)]
    written = [[f"{batch}{n}" for n in range(6)] for batch in range(4)]
    assert [sorted(batch) for batch in first] == written
    assert first not in (written, other)
    assert first == again


async def test_all_versions_and_deletes_are_not_offered(orders: ContainerProxy) -> None:
    """The other mode of the feed is refused."""
    assert await outcome(changes(orders, mode="AllVersionsAndDeletes")) == Refused(501)


async def test_the_feed_outlives_a_restart(tmp_path: Any) -> None:
    """A continuation from before a restart brings what came after it, and deletes leave no trace."""
    settings: dict[str, Any] = {"topology": TOPOLOGY, "db": tmp_path / "cosmos.db"}
    async with Cosmos.serving(**settings) as cosmos, CosmosClient(cosmos.endpoint, cosmos.key) as client:
        orders = client.get_database_client("retail").get_container_client("orders")
        await orders.create_item(document("a"))
        await orders.create_item(document("b"))
        pages = orders.query_items_change_feed(start_time="Beginning").by_page()
        assert [item["id"] async for page in pages async for item in page] == ["a", "b"]
        token = pages.continuation_token
        await orders.create_item(document("c"))
        await orders.delete_item("a", ORDER)
    async with Cosmos.serving(**settings) as cosmos, CosmosClient(cosmos.endpoint, cosmos.key) as client:
        orders = client.get_database_client("retail").get_container_client("orders")
        assert await changes(orders, continuation=token) == ["c"]
        assert await changes(orders, start_time="Beginning") == ["b", "c"]


async def test_the_sync_client_reads_the_feed(cosmos: Cosmos, orders: ContainerProxy) -> None:
    """The other of the SDK's clients: from the beginning, then by continuation."""
    await orders.create_item(document("a"))

    def read(**options: Any) -> tuple[list[str], str]:
        with azure.cosmos.CosmosClient(cosmos.endpoint, cosmos.key) as client:
            container = client.get_database_client("retail").get_container_client("orders")
            pages: Iterator[Any] = container.query_items_change_feed(**options).by_page()
            found = [item["id"] for page in pages for item in page]
            return found, container.client_connection.last_response_headers["etag"]

    found, token = await asyncio.to_thread(read, start_time="Beginning")
    assert found == ["a"]
    await orders.create_item(document("b"))
    found, token = await asyncio.to_thread(read, continuation=token)
    assert found == ["b"]
    assert (await asyncio.to_thread(read, continuation=token))[0] == []
