"""Tests that `KEY_WAITS` keeps its order when a block ends, and that every block ends once its cause is gone."""

from contextlib import suppress
from itertools import repeat

import pytest

from shared.idempotency import Delete, SendRefusal, TransientFailure
from shared.operations.stuck_work.outbox import _with_state
from shared.relay.blocks import _id, in_turn
from shared.relay.sender import SendingRefused
from tests.support.relaying import IN_LINE, RelayBench

TOO_LARGE = SendingRefused(SendRefusal.TOO_LARGE, "300,000 bytes")
DENIED = SendingRefused(SendRefusal.NOT_ALLOWED, "no role", heals_within=3600)
BUSY = TransientFailure("server-busy", retry_after=10)


class Partition(RelayBench):
    """One logical partition that publishes to a `KEY_WAITS` queue."""

    @property
    def queue(self):
        return self.senders[IN_LINE.name]

    def refuse_only(self, *texts):
        self.queue.fails = iter(())
        self.queue.refuses = dict.fromkeys(texts, TOO_LARGE)

    async def commit(self, text, *, after=1):
        self.clock.advance(after)
        (entry,) = await self.publish(text, to=IN_LINE.name)
        return entry

    async def feed(self, *page):
        """Pass a page to a new instance, and repeat it until it succeeds, as the host does."""
        relay = self.relay()
        for retries in range(100):
            with suppress(TransientFailure, SendingRefused):
                return await relay.relay(page, repeated=retries > 0)
            self.clock.advance(60)
        raise AssertionError("The page never succeeds.")

    async def sweep(self, *, after=600):
        self.clock.advance(after)
        await self.relay().sweep()

    async def blocked(self):
        """Have message 1 refused, so that 2 and 3 wait."""
        self.refuse_only("1")
        page = [await self.commit(text) for text in "123"]
        await self.feed(*page)
        return page

    async def ended(self):
        """Leave a block whose end the change feed has seen, with 2, 3 and 4 sent. Return the parked message 1."""
        first, *_ = await self.blocked()
        await self.give_up(first)
        await self.feed(await self.commit("4"))
        return first

    async def block(self):
        return await self.memory.read("1", _id(IN_LINE.name))

    async def give_up(self, entry):
        await self._set_state(entry, parked={})

    async def send_again(self, entry):
        self.clock.advance(1)
        await self._set_state(entry, unsent=self.clock.now().timestamp())
        return await self.unsent("1", entry.id)

    async def _set_state(self, entry, **state):
        await self.memory.commit("1", [_with_state(await self.memory.read("1", entry.id), **state)])


@pytest.fixture
def bench():
    return Partition()


@pytest.mark.parametrize(("failure", "times"), [(BUSY, 3), (DENIED, 30)], ids=["busy broker", "missing role"])
async def test_a_repeated_page_does_not_overtake_those_that_waited(bench, failure, times):
    first, *_ = await bench.blocked()
    await bench.give_up(first)
    bench.queue.fails = repeat(failure, times)
    await bench.feed(await bench.commit("4", after=600))
    assert bench.queue.texts == list("234")


async def test_order_holds_if_the_earlier_owner_of_a_lease_repeats_a_page(bench):
    first, second, _ = await bench.blocked()
    await bench.give_up(first)
    await bench.feed(second)
    await bench.feed(await bench.commit("4"))
    assert bench.queue.texts == list("234")


async def test_a_requeued_message_takes_no_new_one_past_those_that_waited(bench):
    first, *_ = await bench.blocked()
    await bench.give_up(first)
    bench.refuse_only()
    await bench.feed(await bench.send_again(first), await bench.commit("4"))
    assert bench.queue.texts == list("1234")


async def test_order_holds_if_the_clock_of_a_waiting_message_was_ahead(bench):
    first, *_ = await bench.blocked()
    await bench.give_up(first)
    page = [await bench.commit("4")]
    bench.clock.advance(-30)
    bench.queue.fails = repeat(BUSY, 3)
    await bench.feed(*page)
    assert bench.queue.texts == list("234")


async def test_a_block_stays_while_messages_that_waited_are_unsent(bench):
    first, _, third = await bench.blocked()
    await bench.give_up(first)
    await in_turn(bench.store, [third], lift=True, clock=bench.clock)  # This instance stops before it sends.
    bench.queue.fails = repeat(BUSY, 3)
    await bench.feed(await bench.commit("4", after=120))
    assert bench.queue.texts == list("234")


@pytest.mark.parametrize("fault", [TransientFailure("503"), "lose the answer"])
async def test_order_holds_if_recording_the_end_fails(bench, fault):
    first, *_ = await bench.blocked()
    await bench.give_up(first)
    bench.store.on_commit = [fault]
    await bench.feed(await bench.commit("4"))
    assert bench.queue.texts == list("234")


async def test_recording_the_end_keeps_a_block_that_another_instance_has_just_written(bench):
    first, second, third = await bench.blocked()
    await bench.give_up(first)
    bench.refuse_only("2")
    bench.store.on_commit = [bench.sweep]
    await in_turn(bench.store, [third], lift=True, clock=bench.clock)
    assert (await bench.block()).body["waitsFor"] == second.id


async def test_a_further_refusal_starts_a_new_block(bench):
    await bench.ended()
    bench.refuse_only("5")
    await bench.feed(await bench.commit("5"))
    requests = bench.queue.requests
    await bench.feed(await bench.commit("6", after=120))
    assert (bench.queue.requests, await bench.waiting()) == (requests, ["5", "6"])


async def test_a_message_that_is_requeued_after_the_end_holds_nothing_back(bench):
    first = await bench.ended()
    new = await bench.commit("5")
    await bench.send_again(first)
    await bench.feed(new)
    assert bench.queue.texts == list("2345")


async def given_up_in_turn(bench):
    """Return the parked messages 1 and 2. The block still names 2."""
    bench.refuse_only("1", "2")
    page = [await bench.commit(text) for text in "12"]
    for entry in page:
        await bench.feed(entry)
        await bench.give_up(entry)
    return page


async def test_requeued_messages_keep_their_order_although_the_last_is_still_awaited(bench):
    page = await given_up_in_turn(bench)
    bench.refuse_only()
    await bench.feed(*[await bench.send_again(entry) for entry in page])
    assert bench.queue.texts == list("12")


async def test_a_requeued_message_does_not_pass_one_that_is_refused_again(bench):
    first, second = await given_up_in_turn(bench)
    await bench.feed(await bench.send_again(second))
    bench.refuse_only("2")
    await bench.feed(await bench.send_again(first))
    assert bench.queue.texts == []


@pytest.mark.parametrize("is_refused_again", [False, True], ids=["refused once", "refused after it was requeued"])
async def test_a_requeued_message_waits_until_a_refused_one_is_retried(bench, is_refused_again):
    bench.refuse_only("1", "2")
    first, second = [await bench.commit(text) for text in "12"]
    await bench.feed(first)
    await bench.give_up(first)
    await bench.feed(second)
    if is_refused_again:
        await bench.give_up(second)
        await bench.feed(await bench.send_again(second))

    bench.refuse_only()
    await bench.feed(await bench.send_again(first))
    assert bench.queue.texts == []

    await bench.sweep()
    await bench.sweep()
    assert bench.queue.texts == list("21")


async def test_a_requeued_message_of_another_partition_ends_no_wait(bench):
    first, *_ = await bench.blocked()
    await bench.give_up(first)
    (other,) = await bench.publish("other", account="2", to=IN_LINE.name)
    await bench.edit(other, without="type", type="outbox", stagedAt=other.staged_at.isoformat())
    bench.refuse_only()
    await bench.feed(await bench.send_again(first), await bench.unsent("2", other.id))
    assert bench.queue.texts == ["1", "other"]


# Each of these leaves message 1 awaited, although message 2 is unsent and has an earlier time.


async def times_in_the_opposite_order(bench):
    bench.queue.fails = repeat(DENIED)
    await bench.feed(await bench.commit("1"), await bench.commit("2", after=-0.002))


async def requeued_and_refused_again(bench):
    bench.refuse_only("1")
    first = await bench.commit("1")
    await bench.feed(first, await bench.commit("2"))
    await bench.give_up(first)
    await bench.feed(await bench.send_again(first))


async def requeued_a_day_later_behind_a_new_message(bench):
    bench.refuse_only("1")
    first = await bench.commit("1")
    await bench.feed(first)
    await bench.give_up(first)
    await bench.feed(await bench.commit("2", after=86_400), await bench.send_again(first))


HISTORIES = [times_in_the_opposite_order, requeued_and_refused_again, requeued_a_day_later_behind_a_new_message]


@pytest.mark.parametrize("history", HISTORIES)
async def test_a_refused_message_is_retried_although_it_is_not_the_oldest(bench, history):
    await history(bench)
    bench.refuse_only()
    await bench.sweep()
    assert bench.queue.texts == list("12")


async def two_instances_record_different_refusals(bench):
    """One sends 1 and has 2 refused. Its mark for 1 does not land, because the other has just had 1 refused."""
    first, second = [await bench.commit(text) for text in "12"]

    async def other_instance():
        bench.refuse_only("1")
        await bench.feed(first)

    bench.refuse_only("2")
    bench.store.on_commit = [other_instance]
    await bench.feed(first, second)
    return second


async def test_a_refused_message_is_retried_behind_one_that_was_sent_but_not_marked(bench):
    await two_instances_record_different_refusals(bench)
    bench.refuse_only()
    await bench.sweep()
    assert (bench.queue.texts, await bench.waiting()) == (list("121"), [])


async def test_a_refused_message_whose_block_was_replaced_gets_a_new_one(bench):
    await bench.give_up(await two_instances_record_different_refusals(bench))
    for text in "345":
        await bench.feed(await bench.commit(text, after=200))
    bench.refuse_only()
    await bench.sweep(after=0)  # Messages 4 and 5 are too young for it.

    bench.queue.fails = repeat(BUSY, 3)
    await bench.feed(await bench.commit("6"))
    assert bench.queue.texts == list("113456")


async def test_only_a_block_costs_further_requests(bench):
    async def requests_for(text, after):
        bench.store.calls.clear()
        await bench.feed(await bench.commit(text, after=after))
        return bench.store.calls

    assert await requests_for("healthy", 1) == ["read", "commit"]
    await bench.blocked()
    assert await requests_for("waits", 1) == ["read", "read"]

    bench.refuse_only()
    await bench.sweep()
    assert await requests_for("records the end", 1) == ["read", "read", "unsent", "unsent", "commit", "commit"]
    assert await requests_for("within the minute", 60) == ["read", "unsent", "unsent", "commit"]
    assert await requests_for("deletes the block", 1) == ["read", "unsent", "unsent", "commit", "commit"]
    assert await requests_for("healthy again", 1) == ["read", "commit"]


@pytest.mark.parametrize("lift", [False, True])
async def test_in_turn_needs_no_clock_and_writes_only_with_lift(bench, lift):
    first, second, third = await bench.blocked()
    before = await bench.block()
    assert await in_turn(bench.store, [third], lift=lift) == []

    await bench.memory.commit("1", [Delete(first.id, None)])
    assert await in_turn(bench.store, [third], lift=lift) == [second, third]
    assert (await bench.block() != before) is lift


async def test_a_block_from_before_an_upgrade_holds_and_ends(bench):
    """`stored` is the block as 0.9.0 has written it."""
    first, *_ = await bench.blocked()
    stored = {"id": _id("in-line"), "account": "1", "type": "outbox-wait", "outboxSchema": 2}
    stored |= {"outboxDestination": "in-line", "waitsFor": first.id}
    await bench.feed(await bench.commit("4"))
    assert (bench.queue.texts, (await bench.block()).body) == ([], stored)

    await bench.give_up(first)
    await bench.feed(await bench.commit("5"))
    assert bench.queue.texts == list("2345")
    assert (await bench.block()).body == stored | {"outboxEndedAt": bench.clock.now().timestamp()}


async def test_what_a_rollback_held_behind_an_ended_block_is_sent_first_after_the_return(bench):
    first = await bench.ended()
    bench.refuse_only()
    await bench.commit("5", after=120)  # The change feed of 0.9.0 has passed both messages without sending them.
    await bench.send_again(first)
    assert await bench.waiting() == list("51")

    await bench.feed(await bench.commit("6"))
    assert bench.queue.texts == list("234516")
