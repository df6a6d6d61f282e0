"""Tests the fence on every store, and in containers with a hierarchical key, a unique key or a default TTL."""

import asyncio
from functools import partialmethod
from uuid import uuid4

import pytest

from local.cosmos.faults import Fault, When
from shared.idempotency import Create, Processed, Unsent, Upsert
from shared.idempotency.database.store import AnyOf, SeparatePages, SeparateReads
from shared.idempotency.documents import queries
from shared.idempotency.documents.fence_document import FENCE
from shared.idempotency.markers.placement import EntityAsMarker
from shared.stores.cosmos_account import check_contents
from shared.stores.cosmos_paging import Query
from shared.stores.table_requests import TableRequests
from tests.support.counter import Bench, delivery, kinds

from . import assumes
from .test_store_partition_keys import KEYS, container_with, store_with

pytestmark = pytest.mark.asyncio(loop_scope="package")

HIERARCHICAL = "/tenant,/user/id:number"
IN_ENTITY = EntityAsMarker(lambda delivery: delivery.message_id)


async def holders_after_a_race(store, partition, *, has_entity_id=False):
    """Three workers all find a seat free before any of them commits. Return how many have then booked it."""
    looked = []
    all_have_looked = asyncio.Event()

    async def book(message, work):
        is_taken = await work.find({"seat": "A1"})
        looked.append(work)
        if len(looked) == 3:
            all_have_looked.set()
        await all_have_looked.wait()

        guest = work.delivery.message_id
        if not is_taken or has_entity_id:
            work.create({"id": guest, "seat": None if is_taken else "A1", "contact": {"e mail": guest}})
        return not is_taken

    options = {"placement": IN_ENTITY} if has_entity_id else {}
    workers = [Bench().consumer(store=store, partition=lambda _: partition, handler=book, **options) for _ in range(3)]
    bookings = (worker.consume(delivery(message_id=f"g{n}"), retry_budget=60) for n, worker in enumerate(workers))
    outcomes = await asyncio.gather(*bookings)
    assert kinds(outcomes) == [Processed] * 3
    return sum(outcome.result for outcome in outcomes)


async def test_one_of_three_concurrent_bookings_gets_the_seat(subject):
    assert await holders_after_a_race(subject.store, subject.partition) == 1
    assert len(await subject.store.find(subject.partition, {}, limit=9)) == 1


async def test_one_of_three_concurrent_bookings_with_entity_id_gets_the_seat(subject):
    assert await holders_after_a_race(subject.store, subject.partition, has_entity_id=True) == 1


LIBRARY_DOCUMENTS = [
    Create(FENCE, {}),
    Create("outbox-" + "0" * 40, {}),
    Create("outbox-waits-" + "0" * 40, {}),
    Create("version-1", {"type": "version", "consumer": "c"}),
    Create("line-1", {"type": "line", "consumer": "c"}),
    Create("gone", {"marker": {"attemptId": "a", "tombstone": 1}}),
]


@assumes.queries
@pytest.mark.parametrize(
    ("filters", "ids"),
    [
        ([{}], {"a", "b", "version-2"}),
        ([{"seat": "A1"}, {"seat": None, "row.number": 2}], {"a", "b"}),
        ([{"seat": "A1", "row.number": 2}, {"type": "version"}], {"version-2"}),
        ([{"ttl": 60}], {"a"}),
        ([{"seat": f"B{number}"} for number in range(500)] + [{"seat": "A1"}], {"a"}),
    ],
    ids=["everything", "either", "the library's type", "ttl", "many filters"],
)
async def test_the_check_of_queries_returns_the_versions_that_the_queries_find(subject, filters, ids):
    own = [
        Create("a", {"seat": "A1", "ttl": 60}),
        Create("b", {"seat": None, "row": {"number": 2}}),
        Create("version-2", {"type": "version"}),
    ]
    etags = await subject.store.commit(subject.partition, [*own, *LIBRARY_DOCUMENTS])

    found = await subject.store.find(subject.partition, AnyOf(filters), limit=9)
    expected = {write.id: etag for write, etag in zip(own, etags, strict=False) if write.id in ids}
    assert {document.id: document.etag for document in found} == expected


async def test_the_check_of_queries_transfers_no_fields(cosmos):
    await cosmos.store.commit(cosmos.partition, [Create("a", {"seat": "A1"})])
    [found] = await cosmos.store.find(cosmos.partition, AnyOf([{"seat": "A1"}]), limit=9)
    assert found.body == {"id": "a"}


async def test_a_system_field_matches_neither_in_a_query_nor_in_its_check(cosmos):
    [etag] = await cosmos.store.commit(cosmos.partition, [Create("a", {})])
    for where in ({"_etag": etag}, AnyOf([{"_etag": etag}])):
        assert await cosmos.store.find(cosmos.partition, where, limit=9) == []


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


async def store_with_unique_key(database, paths):
    container = await container_with(database, "/show", unique_key_policy={"uniqueKeys": [{"paths": paths}]})
    unique_keys = await check_contents(container, "/show", library_documents=False)
    return database.store(container=container, partition_property="show", unique_keys=unique_keys)


@pytest.mark.parametrize("paths", [['/contact/"e mail"'], ["/show", '/contact/"e mail"']])
async def test_the_fence_does_not_collide_with_a_document_that_lacks_a_unique_key(database, paths):
    store = await store_with_unique_key(database, paths)
    await store.commit("s1", [Create("settings", {})])
    assert await holders_after_a_race(store, "s1", has_entity_id=True) == 1


async def test_a_unique_partition_key_leaves_no_room_for_the_fence_and_needs_none(database):
    async def register(message, work):
        if not await work.find():
            work.create({"id": work.delivery.message_id})

    store = await store_with_unique_key(database, ["/show"])
    consumer = Bench().consumer(store=store, partition=lambda _: "s1", handler=register, placement=IN_ENTITY)
    assert await consumer.consume(delivery()) == Processed(None)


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


@pytest.mark.parametrize("most_parameters", [4000, 0], ids=["exact", "by ranges"])
@pytest.mark.parametrize("seat", ["A1", "A2", "A9"], ids=["on the first page", "after an empty page", "no match"])
async def test_a_check_says_whether_it_took_several_pages(database, cosmos, monkeypatch, seat, most_parameters):
    monkeypatch.setattr("shared.stores.cosmos._MOST_PARAMETERS", most_parameters)
    await cosmos.store.commit(cosmos.partition, [Create("a", {"seat": "A1"}), Create("b", {"seat": "A2"})])
    whole = await cosmos.store.find(cosmos.partition, AnyOf([{"seat": seat}]), limit=2)

    database.server.faults.add(Fault(operation="Query", scan_limit=1))
    split = await cosmos.store.find(cosmos.partition, AnyOf([{"seat": seat}]), limit=2)

    assert not isinstance(whole, SeparatePages)
    assert isinstance(split, SeparatePages)
    assert split == whole


async def test_a_read_whose_first_page_was_empty_says_so(database, cosmos):
    await cosmos.store.commit(cosmos.partition, [Create("a", {}), Create("b", {})])
    database.server.faults.add(Fault(operation="Query", scan_limit=0))
    assert isinstance(await cosmos.store.read_many(cosmos.partition, ["a", "b"]), SeparateReads)


async def test_a_check_of_a_table_says_whether_it_took_several_pages(database, orders_table, monkeypatch):
    store = await store_with(database, orders_table, "/show", "table")
    partition = uuid4().hex
    await store.commit(partition, [Create("a", {}), Create("b", {})])
    assert not isinstance(await store.find(partition, AnyOf([{}]), limit=9), SeparatePages)

    monkeypatch.setattr(TableRequests, "pages", partialmethod(TableRequests.pages, size=1))
    assert isinstance(await store.find(partition, AnyOf([{}]), limit=9), SeparatePages)


async def test_a_match_that_moves_between_two_pages_of_the_check_is_noticed(database, cosmos):
    store = cosmos.store
    await store.commit(cosmos.partition, [Create("seat-1", {}), Create("seat-2", {"guest": "ann"})])

    database.server.faults.add(Fault(operation="Query", scan_limit=1, hold=True, when=When.AFTER))
    found_no_seat = queries.Query({"guest": "ann"}, 9, [])
    check = asyncio.create_task(queries.changed_match(store, cosmos.partition, [found_no_seat], None))
    await database.server.holds.until(1)
    await store.commit(cosmos.partition, [Upsert("seat-1", {"guest": "ann"}), Upsert("seat-2", {})])
    database.server.holds.release()

    assert await check == "seat-1"
