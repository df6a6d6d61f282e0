"""Tests what a commit does after another one has written the fence first, and when a deletion reads the fence."""

import asyncio

import pytest

from shared.idempotency import Create, Effect, Processed, Upsert
from shared.idempotency.documents.fence_document import FENCE, HOLD_SECONDS
from tests.idempotency.slow_store import slow_bench
from tests.support.counter import delivery, kinds, many
from tests.support.effect_bench import virtual_time


class Overtaken:
    """A handler that rests on a read. Another writer moves the fence just before each of the next commits."""

    def __init__(self, times, *, finds=False, calls=False):
        self.bench = slow_bench(handler=self.handle)
        self.bench.faults.on_commit = [lambda: self.bench.memory.commit("1", [Upsert(FENCE, {})])] * times
        self.consumer = self.bench.consumer(effects=[Effect(name="mail")] if calls else [])
        self.runs = 0
        self._finds = finds
        self._calls = calls

    async def handle(self, message, work):
        self.runs += 1
        if self._calls:
            await work.effect("mail", lambda _: asyncio.sleep(0), request=None)

        await (work.find({"kind": "rule"}) if self._finds else work.get("settings"))
        work.create({"id": work.delivery.message_id})


@pytest.mark.parametrize(
    ("commits", "calls", "runs"),
    [(1, False, 2), (2, True, 1), (6, False, 5)],
    ids=["an ordinary run", "a run with a call", "a run that holds the fence after four losses"],
)
@virtual_time
async def test_only_an_ordinary_run_is_repeated_instead_of_being_checked_again(commits, calls, runs):
    """The claim and the hold each take one of the commits."""
    overtaken = Overtaken(commits, calls=calls)

    assert await overtaken.consumer.consume(delivery(), retry_budget=60) == Processed(None)
    assert overtaken.runs == runs


@pytest.mark.parametrize(("finds", "holds"), [(True, 1), (False, 0)], ids=["a query", "a read"])
@virtual_time
async def test_each_lost_check_of_a_batch_counts_towards_a_hold_only_if_it_has_a_query(finds, holds):
    overtaken = Overtaken(4, finds=finds)

    assert kinds(await overtaken.consumer.consume_all(many(2), retry_budget=60)) == [Processed] * 2
    assert sum("heldUntil" in commit[-1].body for commit in overtaken.bench.store.commits) == holds


@pytest.mark.parametrize(("pause", "fence_reads"), [(HOLD_SECONDS / 2, 1), (HOLD_SECONDS, 0)])
async def test_a_deletion_reads_the_fence_only_if_it_closely_follows_another(inbox, pause, fence_reads):
    async def remove(message, work):
        await work.get(work.delivery.message_id)
        work.delete(work.delivery.message_id)

    await inbox.memory.commit("1", [Create("a", {}), Create("b", {})])
    consumer = inbox.consumer(handler=remove)
    await consumer.consume(delivery(message_id="a"))
    inbox.clock.advance(pause)
    await consumer.consume(delivery(message_id="b"))

    assert inbox.store.calls.count("read") == 2 + fence_reads
