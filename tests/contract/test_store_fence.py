"""Tests the fence on every store, and in containers with a hierarchical key, a unique key or a default TTL."""

import asyncio

import pytest

from shared.idempotency import Create, Processed, Unsent
from shared.idempotency.documents.fence import FENCE
from shared.idempotency.storage.store import SeparateReads
from shared.stores.cosmos_paging import Query
from tests.support.counter import Bench, delivery, kinds

from .test_store_partition_keys import KEYS, container_with, store_with

pytestmark = pytest.mark.asyncio(loop_scope="package")

HIERARCHICAL = "/tenant,/user/id:number"


async def holders_after_a_race(store, partition):
    """Three workers all find a seat free before any of them commits. Return how many have then booked it."""
    looked = []
    all_have_looked = asyncio.Event()

    async def book(message, work):
        is_taken = await work.find({"seat": "A1"})
        looked.append(work)
        if len(looked) == 3:
            all_have_looked.set()
        await all_have_looked.wait()

        if not is_taken:
            guest = work.delivery.message_id
            work.create({"id": guest, "seat": "A1", "email": f"{guest}@example.com"})
        return not is_taken

    workers = [Bench().consumer(store=store, partition=lambda _: partition, handler=book) for _ in range(3)]
    bookings = (worker.consume(delivery(message_id=f"g{n}"), patience=60) for n, worker in enumerate(workers))
    outcomes = await asyncio.gather(*bookings)
    assert kinds(outcomes) == [Processed] * 3
    return sum(outcome.result for outcome in outcomes)


async def test_one_of_three_concurrent_bookings_gets_the_seat(subject):
    assert await holders_after_a_race(subject.store, subject.partition) == 1
    assert len(await subject.store.find(subject.partition, {}, limit=9)) == 1


async def test_a_document_that_is_only_read_is_confirmed(subject):
    async def quote(message, work):
        tariff = await work.get("tariff")
        if tariff is None:
            await subject.store.commit(subject.partition, [Create("tariff", {"cents": 7})])
        work.create({"id": "quote"})
        return tariff and tariff["cents"]

    consumer = Bench().consumer(store=subject.store, partition=lambda _: subject.partition, handler=quote)
    assert await consumer.consume(delivery()) == Processed(7)


@pytest.mark.parametrize("kind", ["cosmos", "table"])
async def test_the_fence_works_with_a_hierarchical_key(database, orders_table, kind):
    store = await store_with(database, orders_table, HIERARCHICAL, kind)
    assert await holders_after_a_race(store, KEYS[HIERARCHICAL][0](41)) == 1


async def test_the_fence_works_with_a_unique_key_that_allows_markers(database):
    container = await container_with(
        database, "/show", unique_key_policy={"uniqueKeys": [{"paths": ["/id", "/email"]}]}
    )
    assert await holders_after_a_race(database.store(container=container, partition_property="show"), "s1") == 1


async def test_the_fence_keeps_its_own_ttl_and_is_no_message_for_the_relay(database):
    container = await container_with(database, "/show", default_ttl=60)
    assert await holders_after_a_race(database.store(container=container, partition_property="show"), "s1") == 1

    changes = {item["id"]: item async for item in container.query_items_change_feed(start_time="Beginning")}
    assert (changes[FENCE]["ttl"], changes[FENCE]["fenceSchema"]) == (86_400, 1)
    assert Unsent.read(changes[FENCE], partition="s1", etag="") is None


async def test_a_read_that_took_two_pages_says_so(cosmos, monkeypatch):
    await cosmos.store.commit(cosmos.partition, [Create("a", {}), Create("b", {})])
    assert not isinstance(await cosmos.store.read_many(cosmos.partition, ["a", "b"]), SeparateReads)

    monkeypatch.setattr(Query, "page_size", property(lambda _: 1, lambda *_: None))
    assert isinstance(await cosmos.store.read_many(cosmos.partition, ["a", "b"]), SeparateReads)


async def test_find_returns_a_document_once_although_two_pages_have_it(cosmos, monkeypatch):
    async def twice(query, items=Query.items):
        for _ in range(2):
            async for item in items(query):
                yield item

    await cosmos.store.commit(cosmos.partition, [Create("a", {})])
    monkeypatch.setattr(Query, "items", twice)
    assert [document.id for document in await cosmos.store.find(cosmos.partition, {}, limit=9)] == ["a"]
