"""Tests what a timer needs from a store: a list of its partitions, its account, and a record with pages."""

from datetime import UTC, datetime
from uuid import uuid4

import pytest

from shared.idempotency.database.ids import MARKER_PREFIX
from shared.idempotency.database.partition_key import PartitionKey
from shared.idempotency.database.store import Listing
from shared.stores import cosmos_sql
from shared.stores.late import LateStore
from shared.stores.memory import MemoryStore
from shared.timers.record import Record, Step

from .documents import create
from .test_store_fence import store_with_unique_key
from .test_store_partition_keys import KEYS, store_with

pytestmark = pytest.mark.asyncio(loop_scope="package")

DUE = datetime(2026, 2, 1, tzinfo=UTC)


@pytest.mark.parametrize("kind", ["memory", "cosmos", "table"])
@pytest.mark.parametrize("definition", KEYS)
async def test_partitions_are_listed_by_their_whole_key(database, orders_table, definition, kind):
    store = await store_with(database, orders_table, definition, kind)
    partitions = [PartitionKey.parse(definition).text(KEYS[definition][0](number)) for number in range(5)]
    id = uuid4().hex
    for partition in partitions[:4]:
        await store.commit(partition, [create(id, club=id), create(f"{id}-card", club=id)])
    await store.commit(partitions[4], [create(f"{id}-guest", club="other")])

    assert await store.partitions({"id": id}) == await store.partitions({"club": id}) == Listing(set(partitions[:4]))


@pytest.mark.parametrize(("definition", "fitting", "mistyped"), [("/n", "7", 8), ("/n:number", 7, "8")])
async def test_documents_whose_partition_key_does_not_fit_are_counted(database, definition, fitting, mistyped):
    store = await store_with(database, None, definition, "cosmos")
    for fields in ({"n": fitting}, {"n": mistyped}, {"n": None}, {}):
        await store.container.create_item({"id": "member", **fields})

    assert await store.partitions({"id": "member"}) == Listing({"7"}, left_out=3)


async def test_expired_deleted_and_internal_documents_list_no_partition(subject):
    store, club = subject.store, uuid4().hex
    documents = {
        "kept": create("member", club=club),
        "expired": create("member", ttl=1, club=club),
        "marker": create(f"{MARKER_PREFIX}1", club=club),
        "counter": create("version-1", type="version", consumer="orders", club=club),
        "own-version": create("version-1", consumer="orders", club=club),
        "deleted": create("member", club=club, marker={"attemptId": "a1", "tombstone": True}),
    }
    for name, document in documents.items():
        await store.commit(f"{club}-{name}", [document])
    await subject.advance(3)

    assert await store.partitions({"club": club}) == Listing({f"{club}-kept", f"{club}-own-version"})


async def test_cosmos_db_returns_only_the_partition_keys():
    text, _ = cosmos_sql.keys_by_fields({"id": "member"}, PartitionKey.parse("/club,/member/id"))
    assert text.startswith('SELECT c["club"] AS k0, c["member"]["id"] AS k1, c.ttl, c._ts FROM c WHERE')


async def test_the_account_is_a_host_name_without_a_port(subject):
    async def opened():
        return subject.store

    late = LateStore(opened, subject.store.partition_property)
    await late.read(subject.partition, "member")

    assert late.traits.account == subject.store.traits.account
    assert ":" not in late.traits.account
    assert bool(late.traits.account) != isinstance(subject.store, MemoryStore)


async def test_a_record_with_many_pages_is_stored_and_emptied(subject):
    record = await Record.read(subject.store, subject.partition)
    steps = [Step(partition=f"m{number}", due=DUE, began=DUE, retry_at=DUE) for number in range(1_600)]
    for step in steps:
        record.add(step)
    await record.save()

    record = await Record.read(subject.store, subject.partition)
    assert list(record.steps()) == steps

    for step in steps[1:]:
        record.replace(step, None)
    await record.save()
    assert list((await Record.read(subject.store, subject.partition)).steps()) == steps[:1]


@pytest.mark.parametrize("paths", [["/email"], ["/show", "/contact/email"], ["/type"], ["/show"]])
async def test_a_large_record_fits_beside_a_unique_key(database, paths):
    store = await store_with_unique_key(database, paths)
    record = await Record.read(store, "billing")
    steps = [Step(partition=f"m{number}", due=DUE, began=DUE, retry_at=DUE) for number in range(400)]
    for step in steps:
        record.add(step)
    await record.save()

    assert list((await Record.read(store, "billing")).steps()) == steps
