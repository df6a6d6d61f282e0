"""Tests the relay, which sends outbox messages in order and marks them as sent once the broker acknowledges them."""

import asyncio
from dataclasses import replace
from itertools import repeat

import pytest

from shared.idempotency import Doubtful, OutboxSent, RelayRetrying, TransientFailure, Unsent
from shared.relay.outlet import Outlet
from tests.support.faulty_store import FaultyStore
from tests.support.relaying import EVENTS, RelayBench, ScriptedSender, down


@pytest.fixture
def bench() -> RelayBench:
    return RelayBench()


async def test_published_messages_are_sent_and_marked(bench: RelayBench) -> None:
    """The relay sends both messages in one request, and marks them as sent in one commit.

    That commit sets `sentAt`, removes the message body and sets a 7-day TTL on each outbox document.
    """
    entries = await bench.publish("a", "b")
    bench.clock.advance(2)
    await bench.relay().relay(entries)
    assert bench.senders["events"].texts == ["a", "b"]
    assert (bench.senders["events"].requests, bench.store.calls) == (1, ["commit"])
    kept = await bench.stored(entries[0])
    assert kept is not None
    assert (kept["sentAt"], "message" in kept, "unsent" in kept) == (bench.clock.now().isoformat(), False, False)
    assert [event.seconds for event in bench.events_of(OutboxSent)] == [2, 2]
    bench.clock.advance(7 * 86_400)
    assert await bench.stored(entries[0]) is None


async def test_nothing_is_marked_before_the_broker_acknowledges(bench: RelayBench) -> None:
    entries = await bench.publish("a")
    bench.senders["events"].fails = down()
    with pytest.raises(TransientFailure):
        await bench.relay().relay(entries)
    assert (await bench.waiting(), "commit" in bench.store.calls, bench.events_of(OutboxSent)) == (["a"], False, [])


async def test_an_unreachable_broker_is_retried_with_backoff(bench: RelayBench) -> None:
    """Each retry is reported, and the messages are sent in order once the broker is back."""
    entries = await bench.publish("a", "b")
    sender = bench.senders["events"]
    sender.fails = down(3)
    await bench.relay().relay(entries)
    assert sender.texts == ["a", "b"]
    assert bench.clock.slept == [0.25, 0.5, 1.0]
    assert {(event.destination, event.waiting) for event in bench.events_of(RelayRetrying)} == {("events", 2)}


async def test_messages_accepted_before_a_broker_failure_are_marked(bench: RelayBench) -> None:
    """The five messages need several requests. Only the messages that were not accepted stay unsent."""
    entries = await bench.publish("a", "b", "c", "d", "e")
    sender = bench.senders["events"]
    sender.max_batch, sender.fails = 2, iter([None, TransientFailure("nobody answers")])
    with pytest.raises(TransientFailure):
        await bench.relay().relay(entries, retry_budget=0)
    assert (sender.texts, await bench.waiting()) == (["a", "b"], ["c", "d", "e"])


async def test_the_failure_is_raised_when_the_retry_budget_runs_out(bench: RelayBench) -> None:
    """The change feed trigger's retry policy then delivers the messages again."""
    entries = await bench.publish("a")
    bench.senders["events"].fails = down()
    with pytest.raises(TransientFailure, match="nobody answers"):
        await bench.relay().relay(entries, retry_budget=10)
    assert 5 < sum(bench.clock.slept) < 10


async def test_the_brokers_retry_delay_is_used_if_it_exceeds_the_backoff(bench: RelayBench) -> None:
    entries = await bench.publish("a")
    bench.senders["events"].fails = repeat(TransientFailure("too busy", retry_after=10))
    with pytest.raises(TransientFailure):
        await bench.relay().relay(entries)
    assert bench.clock.slept == [10, 10]


async def test_an_unreachable_destination_does_not_delay_other_destinations(bench: RelayBench) -> None:
    entries = [*await bench.publish("a"), *await bench.publish("b", to="in-line"), *await bench.publish("c")]
    bench.senders["events"].fails = down()
    with pytest.raises(TransientFailure):
        await bench.relay().relay(entries, retry_budget=0)
    assert bench.senders["in-line"].texts == ["b"]
    assert await bench.waiting() == ["a", "c"]


async def test_a_failed_mark_does_not_resend_the_messages(bench: RelayBench) -> None:
    """The relay remembers which messages the broker accepted, and retries only the write that marks them as sent."""
    entries = await bench.publish("a", "b")
    bench.store.on_commit = [TransientFailure("too many requests")]
    await bench.relay().relay(entries)
    assert bench.senders["events"].texts == ["a", "b"]
    assert (await bench.waiting(), bench.sent_again()) == ([], [False, False])
    assert [event.destination for event in bench.events_of(RelayRetrying)] == [None]


async def test_an_unexpected_error_while_marking_is_retried_without_resending(bench: RelayBench) -> None:
    entries = [*await bench.publish("a"), *await bench.publish("b", account="2")]
    bench.store.on_commit = [ZeroDivisionError()]
    await bench.relay().relay(entries)
    assert (bench.senders["events"].texts, await bench.waiting()) == (["a", "b"], [])


async def test_a_mark_whose_response_was_lost_is_not_reported_as_a_duplicate_send(bench: RelayBench) -> None:
    """The retried write finds the messages already marked as sent, so the relay assumes its first write succeeded."""
    entries = await bench.publish("a", "b")
    bench.store.on_commit = ["lose the answer"]
    await bench.relay().relay(entries)
    assert (bench.senders["events"].texts, bench.sent_again()) == (["a", "b"], [False, False])


async def test_a_mark_whose_request_was_lost_is_retried_without_resending(bench: RelayBench) -> None:
    entries = await bench.publish("a")
    bench.store.on_commit = [Doubtful("the connection broke")]
    await bench.relay().relay(entries)
    assert (bench.senders["events"].texts, await bench.waiting()) == (["a"], [])


@pytest.mark.parametrize(("failure", "failed_rounds"), [(TransientFailure, 0), (Doubtful, 1)])
async def test_a_mark_waits_for_the_named_delay_and_only_a_doubtful_one_ends_the_round(bench, failure, failed_rounds):
    entries = await bench.publish("a")
    bench.store.on_commit = [failure("busy", retry_after=2)]
    await bench.relay().relay(entries)
    assert (bench.clock.slept, len(bench.events_of(RelayRetrying))) == ([2], failed_rounds)


async def test_the_retry_budget_also_limits_the_retries_of_a_throttled_mark(bench):
    entries = await bench.publish("a")
    bench.store.on_commit = [TransientFailure("status 429", retry_after=2)] * 3
    with pytest.raises(TransientFailure):
        await bench.relay().relay(entries, retry_budget=5)
    assert bench.clock.slept == [2, 2]


async def test_send_immediately_does_not_wait_for_a_message_that_the_feed_is_marking(bench):
    taken, later = await bench.publish("a", "b")
    sender = bench.senders["events"]
    relay = bench.relay(outlets={"events": Outlet(replace(EVENTS, send_immediately=True), sender)})
    sent_meanwhile = []

    async def dispatch_both():
        relay.dispatch([taken, later])
        for _ in range(100):
            await asyncio.sleep(0)
        sent_meanwhile.extend(sender.texts)

    bench.store.on_commit = [dispatch_both]
    await relay.relay([taken])
    assert sent_meanwhile == ["a", "b"]


async def test_closing_the_relay_closes_the_spare_senders(bench):
    spare = ScriptedSender()
    await bench.relay(outlets={"events": Outlet(EVENTS, ScriptedSender(), (spare,))}).close()
    assert spare.closed


async def test_two_relays_on_one_page_lose_nothing(bench: RelayBench) -> None:
    """Two instances send the same outbox messages. One marks them as sent; the other detects that with one read."""
    entries = await bench.publish(*(str(number) for number in range(40)))
    late = FaultyStore(bench.memory)

    async def run_other_relay() -> None:
        await bench.relay().relay(entries)

    late.on_commit = [run_other_relay]
    await bench.relay(store=late).relay(entries)
    ids = [message.message_id for message in bench.senders["events"].taken]
    assert (len(ids), len(set(ids)), await bench.waiting()) == (80, 40, [])
    assert bench.sent_again() == [False] * 40 + [True] * 40
    assert late.calls == ["commit", "read_many"]


async def test_the_rest_of_a_page_is_marked_when_another_relay_marked_part_of_it(bench: RelayBench) -> None:
    entries = await bench.publish("a", "b", "c", "d")
    late = FaultyStore(bench.memory)

    async def relay_part_of_page() -> None:
        await bench.relay().relay([entries[1], entries[2]])

    late.on_commit = [relay_part_of_page]
    await bench.relay(store=late).relay(entries)
    assert await bench.waiting() == []
    assert late.calls == ["commit", "read_many", "commit"]


async def test_a_retried_page_skips_messages_that_are_already_marked(bench: RelayBench) -> None:
    """Simulates an instance that stopped after sending part of a change feed page and marking that part as sent."""
    entries = await bench.publish("a", "b", "c")
    await bench.relay().relay(entries[:2])
    await bench.relay().relay(entries, repeated=True)
    assert bench.senders["events"].texts == ["a", "b", "c"]


async def half_sent_page(bench: RelayBench, partitions: int, messages_in_each: int) -> list[Unsent]:
    """Return a page that is seven minutes old. Every second message has been sent."""
    page = []
    for account in map(str, range(partitions)):
        page += await bench.publish(*(f"{account}/{number}" for number in range(messages_in_each)), account=account)

    await bench.relay().relay(page[::2])
    bench.clock.advance(420)
    return page


@pytest.mark.parametrize(
    ("partitions", "messages_in_each", "reads"),
    [
        (100, 1, ["read_across"]),
        (2, 1, ["read_across"]),
        (25, 4, ["read_across"]),
        (101, 1, ["read_across"] * 2),
        (1, 40, ["read_many"]),
    ],
)
async def test_a_late_page_is_read_with_one_query(
    bench: RelayBench, partitions: int, messages_in_each: int, reads: list[str]
) -> None:
    page = await half_sent_page(bench, partitions, messages_in_each)
    store = FaultyStore(bench.memory)

    await bench.relay(store=store).relay(page)

    assert [call for call in store.calls if call != "commit"] == reads
    assert len(bench.senders["events"].texts) == len(set(bench.senders["events"].texts)) == len(page)


async def test_after_a_throttled_query_each_read_is_retried_on_its_own(bench: RelayBench) -> None:
    page = await half_sent_page(bench, 100, 1)
    store = FaultyStore(bench.memory)
    store.on_read = [TransientFailure("status 429", retry_after=0.05)] * 4

    await bench.relay(store=store).relay(page)

    assert (store.calls.count("read_across"), store.calls.count("read")) == (1, 100 + 3)
    assert len(bench.senders["events"].texts) == len(set(bench.senders["events"].texts)) == len(page)


async def test_an_old_page_skips_messages_that_the_sweep_has_sent(bench: RelayBench) -> None:
    """After an outage, the fallback timer (sweep) can send an outbox message before the change feed trigger does."""
    entries = await bench.publish("a")
    bench.clock.advance(301)
    entries += await bench.publish("b")
    await bench.relay().sweep()
    await bench.relay().relay(entries)
    assert bench.senders["events"].texts == ["a", "b"]


async def test_a_page_younger_than_five_minutes_is_sent_without_a_read(bench: RelayBench) -> None:
    entries = await bench.publish("a")
    bench.clock.advance(299)
    await bench.relay().relay(entries)
    assert bench.store.calls == ["commit"]


async def test_close_closes_every_sender(bench: RelayBench) -> None:
    await bench.relay().close()
    assert [sender.closed for sender in bench.senders.values()] == [True, True]
