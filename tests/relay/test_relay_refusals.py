"""Tests outbox messages that a broker refuses.

After a permanent refusal, the message is saved for an operator (parked). If the refusal may be temporary, the message
is first retried for a limited time.
"""

from collections.abc import Sequence

import pytest

from shared.idempotency import OutboxParked, SendRefusal, Unsent
from shared.relay.sender import SendingRefused
from tests.support.relaying import RelayBench

TOO_LARGE = SendingRefused(SendRefusal.TOO_LARGE, "300,000 bytes")


@pytest.fixture
def bench() -> RelayBench:
    return RelayBench()


async def reread(bench: RelayBench, entries: Sequence[Unsent]) -> list[Unsent]:
    """Read the current versions of unsent messages, as the change feed would deliver them after an update."""
    return [await bench.unsent(each.partition, each.id) for each in entries]


async def test_a_refused_message_is_parked_and_the_others_are_sent(bench: RelayBench) -> None:
    """The relay sends the messages one by one to find the refused one, saves it with the reason, and reports it."""
    entries = await bench.publish("a", "bad", "c", "d")
    sender = bench.senders["events"]
    sender.refuses["bad"] = TOO_LARGE
    await bench.relay().relay(entries)
    assert sender.texts == ["a", "c", "d"]
    bench.clock.advance(3650 * 86_400)  # a refused message is kept without a TTL
    kept = await bench.stored(entries[1])
    assert kept is not None
    assert (kept["parked"]["reason"], "message" in kept, "unsent" in kept) == ("TooLarge", True, False)
    assert [(event.document, event.key_waits) for event in bench.events_of(OutboxParked)] == [(entries[1].id, False)]


async def test_a_parked_message_can_be_sent_again(bench: RelayBench) -> None:
    """To retry a refused message, an operator restores its outbox document's `unsent` field. The id stays the same."""
    (entry,) = await bench.publish("bad")
    sender = bench.senders["events"]
    sender.refuses["bad"] = TOO_LARGE
    await bench.relay().relay([entry])
    await bench.edit(entry, without="parked", unsent=entry.staged_at.timestamp())
    sender.refuses.clear()
    await bench.relay().relay(await reread(bench, [entry]))
    assert [message.message_id for message in sender.taken] == [entry.id.removeprefix("outbox-")]


async def test_oversized_messages_that_exceed_one_commit_together_are_all_parked(bench: RelayBench) -> None:
    """Storing all three refused messages in one commit would exceed its size limit and block the change feed."""
    entries = [(await bench.publish("x" * 900_000))[0] for _ in range(3)]
    bench.senders["events"].refuses["x" * 900_000] = TOO_LARGE
    await bench.relay().relay(entries)
    assert (len(bench.events_of(OutboxParked)), await bench.waiting()) == (3, [])


async def test_the_largest_message_that_fits_a_commit_can_be_parked(bench: RelayBench) -> None:
    """Saving the broker's error with the message must not exceed the commit size limit, even if the error is long."""
    largest = "x" * (1_572_864 - 1_400)
    (entry,) = await bench.publish(largest)
    bench.senders["events"].refuses[largest] = SendingRefused(SendRefusal.TOO_LARGE, "word " * 10_000)
    await bench.relay().relay([entry])
    assert await bench.waiting() == []


async def test_key_waits_blocks_later_messages_of_the_same_partition_and_destination(bench: RelayBench) -> None:
    """Messages after a refused one are held back, whether they arrive in the same change feed batch or a later one."""
    entries = [*await bench.publish("bad", "b", to="in-line"), *await bench.publish("other", account="2", to="in-line")]
    bench.senders["in-line"].refuses["bad"] = TOO_LARGE
    relay = bench.relay()
    await relay.relay(entries)
    await relay.relay([*await bench.publish("c", to="in-line"), *await bench.publish("elsewhere")])
    assert bench.senders["in-line"].texts == ["other"]
    assert bench.senders["events"].texts == ["elsewhere"]
    assert await bench.waiting() == ["bad", "b", "c"]
    assert [event.key_waits for event in bench.events_of(OutboxParked)] == [True]


async def test_the_change_feed_does_not_retry_a_blocking_message(bench: RelayBench) -> None:
    """Recording the broker's refusal updates the outbox document, which triggers the change feed again.

    If the change feed function then resent the message, it could loop forever.
    """
    entries = await bench.publish("bad", to="in-line")
    sender = bench.senders["in-line"]
    sender.refuses["bad"] = TOO_LARGE
    await bench.relay().relay(entries)
    tried = sender.requests
    await bench.relay().relay(await reread(bench, entries))
    assert sender.requests == tried


async def test_sweeps_retry_a_blocking_message_without_marking_or_reporting_it_again(bench: RelayBench) -> None:
    entries = await bench.publish("bad", "b", to="in-line")
    sender = bench.senders["in-line"]
    sender.refuses["bad"] = TOO_LARGE
    await bench.relay().relay(entries)
    bench.clock.advance(600)
    bench.store.calls.clear()
    await bench.relay().sweep()
    await bench.relay().sweep()
    assert (sender.texts, "commit" in bench.store.calls, len(bench.events_of(OutboxParked))) == ([], False, 1)


async def test_blocked_messages_are_sent_in_order_once_the_refusal_ends(bench: RelayBench) -> None:
    """After the blocked messages have been sent, new messages are no longer held back."""
    entries = await bench.publish("bad", "b", to="in-line")
    bench.senders["in-line"].refuses["bad"] = TOO_LARGE
    relay = bench.relay()
    await relay.relay(entries)
    bench.clock.advance(1)
    await relay.relay(await bench.publish("c", to="in-line"))
    bench.senders["in-line"].refuses.clear()
    bench.clock.advance(600)
    await relay.sweep()
    await relay.relay(await bench.publish("d", to="in-line"))
    assert bench.senders["in-line"].texts == ["bad", "b", "c", "d"]


async def test_parking_a_blocking_message_by_hand_releases_the_others(bench: RelayBench) -> None:
    """The next periodic search for unsent messages (sweep) sends the messages that were waiting."""
    entries = await bench.publish("bad", "b", "c", to="in-line")
    sender = bench.senders["in-line"]
    sender.refuses["bad"] = TOO_LARGE
    await bench.relay().relay(entries)
    await bench.edit(entries[0], without="unsent", parked="by hand")
    bench.clock.advance(600)
    await bench.relay().sweep()
    await bench.relay().relay(await bench.publish("d", to="in-line"))
    assert sender.texts == ["b", "c", "d"]


async def test_a_second_refused_message_blocks_the_partition_again(bench: RelayBench) -> None:
    entries = await bench.publish("bad", "worse", "c", to="in-line")
    sender = bench.senders["in-line"]
    sender.refuses = {"bad": TOO_LARGE, "worse": TOO_LARGE}
    await bench.relay().relay(entries)
    bench.clock.advance(600)
    del sender.refuses["bad"]
    await bench.relay().sweep()
    await bench.relay().sweep()
    await bench.relay().relay(await bench.publish("d", to="in-line"))
    assert (sender.texts, await bench.waiting()) == (["bad"], ["worse", "c", "d"])


async def test_a_possibly_temporary_refusal_is_retried_and_then_parked(bench: RelayBench) -> None:
    """Later messages of the same partition wait during the retries, and are sent once the refused one is set aside."""
    entries = [*await bench.publish("bad", "b"), *await bench.publish("other", account="2")]
    sender = bench.senders["events"]
    sender.refuses["bad"] = SendingRefused(SendRefusal.REFUSED, "internal error", heals_within=60)
    relay = bench.relay()
    with pytest.raises(SendingRefused):
        await relay.relay(entries, retry_budget=50)
    assert (sender.texts, await bench.waiting()) == (["other"], ["bad", "b"])
    await relay.relay(entries, repeated=True, retry_budget=50)
    assert (sender.texts, await bench.waiting()) == (["other", "b"], [])
    assert [event.reason for event in bench.events_of(OutboxParked)] == [SendRefusal.REFUSED]


async def test_a_successful_send_resets_the_refusal_timer(bench: RelayBench) -> None:
    relay, sender = bench.relay(), bench.senders["events"]
    missing = SendingRefused(SendRefusal.NOT_ALLOWED, "no right to send", heals_within=60)
    sender.fails = iter([missing])
    await relay.relay(await bench.publish("a"))
    bench.clock.advance(100)
    sender.fails = iter([missing])
    await relay.relay(await bench.publish("b"))
    assert (sender.texts, bench.events_of(OutboxParked)) == (["a", "b"], [])


async def test_a_long_gap_between_refusals_counts_as_three_minutes(bench):
    entries = await bench.publish("a")
    relay = bench.relay()
    bench.senders["events"].refuses["a"] = SendingRefused(SendRefusal.NOT_ALLOWED, "no right", heals_within=360)
    for _ in range(2):
        with pytest.raises(SendingRefused):
            await relay.relay(entries, retry_budget=0)
        bench.clock.advance(3600)
    await relay.relay(entries, retry_budget=0)
    assert len(bench.events_of(OutboxParked)) == 1


async def test_a_missing_destination_parks_all_messages_after_one_request(bench: RelayBench) -> None:
    entries = await bench.publish(*(str(number) for number in range(20)))
    sender = bench.senders["events"]
    sender.refuses["0"] = SendingRefused(SendRefusal.NO_SUCH_DESTINATION, "not found")
    await bench.relay().relay(entries)
    assert (sender.requests, len(bench.events_of(OutboxParked))) == (1, 20)


async def test_an_undeclared_destination_is_retried_for_ten_minutes_and_then_parked(bench: RelayBench) -> None:
    """Retrying can help during a deployment, when another version of the app may know the destination."""
    entries = await bench.publish("a")
    relay = bench.relay(outlets={})
    for _ in range(10):
        with pytest.raises(SendingRefused, match="does not declare this destination"):
            await relay.relay(entries, retry_budget=0)
        bench.clock.advance(60)
    assert await bench.waiting() == ["a"]
    await relay.relay(entries, repeated=True)
    assert [event.reason for event in bench.events_of(OutboxParked)] == [SendRefusal.NO_SUCH_DESTINATION]
