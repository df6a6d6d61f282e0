"""Tests that the marker cache does not discard a message that is sent again after the store lost its marker."""

from dataclasses import replace
from datetime import timedelta

import pytest

from shared.idempotency import CompletedMarkers, Duplicate, Processed, StoreCall
from shared.idempotency.database.store import Traits
from shared.stores.memory import MemoryStore
from tests.support.counter import DAY, kinds, many


class Cached:
    """A consumer with a marker cache, whose store can be emptied."""

    partition_property = "account"
    traits = Traits()

    def __init__(self, bench):
        self.clock, self.calls = bench.clock, []
        self.empty()
        self.consumer = bench.consumer(store=self, cache=CompletedMarkers(100, DAY.duration))

    def empty(self):
        self.memory = MemoryStore(partition_property="account", clock=self.clock, hook=self.calls.append)

    async def read(self, *arguments, **options):
        return await self.memory.read(*arguments, **options)

    async def commit(self, *arguments):
        return await self.memory.commit(*arguments)

    async def receive(self, deliveries, after=0):
        """Return the outcomes and the requests of deliveries that are enqueued `after` seconds from now."""
        self.calls.clear()
        enqueued_at = self.clock.now() + timedelta(seconds=after)
        outcomes = await self.consumer.consume_all([replace(each, enqueued_at=enqueued_at) for each in deliveries])
        return kinds(outcomes), [call.operation for call in self.calls if isinstance(call, StoreCall)]


@pytest.mark.parametrize("count", [1, 10])
async def test_resent_messages_refill_an_emptied_store(inbox, count):
    cached = Cached(inbox)
    await cached.receive(many(count))
    cached.empty()
    outcomes, _ = await cached.receive(many(count) * 2, after=60)
    assert outcomes == [Processed] * count + [Duplicate] * count
    assert (await cached.read("1", "account")).body["total"] == count


async def test_a_redelivery_costs_no_request_and_a_later_copy_costs_one_read(inbox):
    cached = Cached(inbox)
    await cached.receive(many(1))
    assert await cached.receive(many(1), after=60) == ([Duplicate], ["read"])
    assert await cached.receive(many(1, attempt=2)) == ([Duplicate], [])


async def test_later_copies_do_not_make_new_messages_read_their_markers(inbox):
    cached = Cached(inbox)
    _, requests = await cached.receive(many(1))
    for _ in range(10):
        await cached.receive(many(1), after=60)
    assert await cached.receive(many(1, account="2")) == ([Processed], requests)
