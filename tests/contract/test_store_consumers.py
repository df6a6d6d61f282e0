"""Tests that a consumer's shared commits and unusual document ids work on every store."""

import asyncio
from uuid import uuid4

import pytest
from azure.cosmos.exceptions import CosmosHttpResponseError

from shared.idempotency import Create, Duplicate, EntityAsMarker, Processed
from shared.idempotency.processing import group_sizes, turns
from tests.support.counter import Bench, delivery, many

from . import assumes

pytestmark = pytest.mark.asyncio(loop_scope="package")


async def count(message, work):
    id = message.get("id", "account")
    counter = await work.get(id) or {"id": id, "total": 0}
    await asyncio.sleep(0)
    work.upsert(counter | {"total": counter["total"] + 1})
    return counter["total"] + 1


@assumes.etags
async def test_concurrent_messages_for_one_key_share_commits(subject, monkeypatch):
    # With these limits out of reach, only the order of the invocations decides the groups, however slow the machine is.
    monkeypatch.setattr(turns, "LONGEST_TURN", 3600)
    monkeypatch.setattr(turns, "_QUIET_SECONDS", 3600)
    monkeypatch.setattr(group_sizes, "_NEGLIGIBLE_SECONDS", 3600)
    consumer = Bench(handler=count).consumer(store=subject.store)
    waiting, totals = iter(many(320, account=subject.partition)), []

    async def slot():
        for each in waiting:
            totals.append((await consumer.consume(each, retry_budget=210)).result)

    await asyncio.gather(*(slot() for _ in range(16)))
    assert sorted(totals) == list(range(1, 321))
    assert len(subject.events) <= 0.5 * 320


MISREAD_BY_THE_OLDER_GATEWAY = ["March%20invoice.pdf", "2027%2F001", "space ", "a\tb", "two\nlines", "a\rb"]
IDS_FOR_A_QUERY = [".", "..", "100%", *MISREAD_BY_THE_OLDER_GATEWAY]
IDS_FOR_A_POINT_READ = ["...", " a b", "é😀", "a+b=c&d;e:f@g"]


async def count_twice(store, partition, id):
    consumer = Bench(handler=count).consumer(store=store)
    messages = [delivery({"id": id}, message_id=message_id, account=partition) for message_id in ("m1", "m2")]
    return [await consumer.consume(message, retry_budget=0) for message in messages]


@assumes.documents
@pytest.mark.parametrize("id", IDS_FOR_A_QUERY + IDS_FOR_A_POINT_READ)
async def test_an_id_that_is_special_in_a_url_does_not_look_like_an_outage(subject, id):
    assert await count_twice(subject.store, subject.partition, id) == [Processed(1), Processed(2)]


@pytest.mark.parametrize("id", IDS_FOR_A_QUERY + IDS_FOR_A_POINT_READ)
async def test_the_newer_gateway_reads_those_ids_too_and_only_some_cost_a_query(newer_gateway, id):
    partition = uuid4().hex
    assert await count_twice(newer_gateway.store(), partition, id) == [Processed(1), Processed(2)]

    reads = [entry.operation for entry in newer_gateway.requests(partition) if entry.operation in ("Read", "Query")]
    assert reads == ["Query" if id in IDS_FOR_A_QUERY else "Read"] * 2


@pytest.mark.parametrize("id", MISREAD_BY_THE_OLDER_GATEWAY)
async def test_only_the_newer_gateway_answers_a_point_read_of_such_an_id(database, newer_gateway, id):
    partition = uuid4().hex
    for account in (database, newer_gateway):
        await account.store().commit(partition, [Create(id, {})])

    assert (await newer_gateway.container.read_item(id, partition))["id"] == id
    with pytest.raises(CosmosHttpResponseError) as refusal:
        await database.container.read_item(id, partition)
    assert refusal.value.status_code == (401 if id.isprintable() else 400)


@assumes.duplicate_markers
async def test_a_marker_outlives_the_reuse_of_its_entitys_id(subject):
    async def rent(message, work):
        work.create({"id": "locker"})

    async def release(message, work):
        await work.get("locker")
        work.delete("locker")

    renting = Bench(EntityAsMarker(lambda _: "locker"), rent).consumer(name="rent", store=subject.store)
    releasing = Bench(handler=release).consumer(store=subject.store)
    first, *later = many(3, account=subject.partition)
    for message in (first, *later):
        for consumer in (renting, releasing):
            assert await consumer.consume(message) == Processed(None)
            assert isinstance(await renting.consume(first), Duplicate)
