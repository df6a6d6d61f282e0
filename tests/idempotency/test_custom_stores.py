"""Tests that a custom store still works if it implements only the methods that the first release required."""

import pytest

from shared.idempotency import Duplicate, LatestStateConsumer, Processed, Stale, State, Store, UnitOfWork
from shared.stores.late import LateStore
from tests.support.counter import Bench, add, delivery, kinds, many, parse


@pytest.fixture
def bench():
    return Bench()


class Minimal:
    """A store that has no `partition_property` or `read_across`, and whose `commit` returns nothing."""

    def __init__(self, inner):
        self.inner = inner

    async def read(self, partition, id, *, bookmark=None):
        return await self.inner.read(partition, id, bookmark=bookmark)

    async def read_many(self, partition, ids, *, bookmark=None):
        return await self.inner.read_many(partition, ids, bookmark=bookmark)

    async def commit(self, partition, operations):
        await self.inner.commit(partition, operations)


class Subclass(Minimal, Store):
    """A minimal store that subclasses the `Store` protocol, and so inherits its newer methods as empty stubs."""


def late(inner):
    async def open_store():
        return Minimal(inner)

    return LateStore(open_store)


@pytest.fixture(params=[Minimal, Subclass, late])
def store(request, bench):
    return request.param(bench.memory)


async def test_batches_over_several_partitions_and_commits(bench, store):
    async def guarded(message, work):
        await work.get("closed", for_update=True)
        return await add(message, work)

    for busy, quiet in ("12", "21"):
        batch = many(60, account=busy) + many(2, account=quiet)
        outcomes = await bench.consumer(store=store, handler=guarded).consume_all(batch)
    assert kinds(outcomes) == [Duplicate] * 2 + [Processed] * 58 + [Duplicate] * 2
    assert [await bench.total(account) for account in "12"] == [60, 60]


async def test_latest_state(store):
    consumer = LatestStateConsumer(
        name="c", parse=parse, partition=lambda _: "1", state=lambda m: State({"id": "s"}, m["v"]), store=store
    )
    outcomes = [(await consumer.consume_all([delivery({"v": version})]))[0] for version in (1, 3, 2)]
    assert kinds(outcomes) == [Processed, Processed, Stale]


async def test_find_names_the_missing_method(store):
    with pytest.raises(NotImplementedError, match=r"FilteringStore\.find"):
        await UnitOfWork(store, "1").find()
