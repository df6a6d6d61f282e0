"""Tests that renewed markers and the tombstones of latest states work on every store."""

import pytest

from shared.idempotency import Duplicate, Processed, Stale, State
from tests.support.consumers import latest_state_consumer
from tests.support.counter import DAY, Bench, delivery, kinds, many, parse

pytestmark = pytest.mark.asyncio(loop_scope="package")


async def test_copies_keep_their_markers_until_they_stop(subject):
    consumer = Bench(clock=subject.store.clock).consumer(store=subject.store, renews=True)
    copies = many(3, account=subject.partition, attempt=2)

    outcomes = []
    for days in (0, 0.6, 0.6, 0.6, 1.1):
        await subject.advance(days * DAY.seconds)
        outcomes.append(set(kinds(await consumer.consume_all(copies))))
    assert outcomes == [{Processed}, {Duplicate}, {Duplicate}, {Duplicate}, {Processed}]


async def test_a_deleted_state_keeps_only_its_version(subject):
    store = subject.store

    async def erase(message, work):
        await work.get("profile")
        work.delete("profile")

    states = latest_state_consumer(
        name="profiles",
        store=store,
        clock=store.clock,
        parse=parse,
        partition=lambda _: subject.partition,
        state=lambda message: State({"id": "profile", "name": "Ada"}, message["revision"]),
    )
    await states.consume(delivery({"revision": 3}))
    erasing = Bench(handler=erase).consumer(store=store, state_seconds=DAY.seconds)
    await erasing.consume(delivery(account=subject.partition))

    tombstone = await store.read(subject.partition, "profile")
    assert tombstone.whole == {
        "id": "profile",
        "orderId": subject.partition,
        "deleted": True,
        "version": 3,
        "marker": {"state": {}, "tombstone": 1},
        "ttl": DAY.seconds,
    }
    assert list(await store.find(subject.partition, {}, limit=10)) == []
    assert kinds([await states.consume(delivery({"revision": revision})) for revision in (3, 4)]) == [Stale, Processed]
