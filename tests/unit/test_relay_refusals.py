"""What a destination refuses for good leaves the line; what only looks so does, too, after its time."""

from collections.abc import Sequence

import pytest

from shared.idempotency import OutboxParked, SendRefusal, Unsent
from shared.relay.sender import SendingRefused
from tests.relaying import RelayBench

TOO_LARGE = SendingRefused(SendRefusal.TOO_LARGE, "300,000 bytes")


@pytest.fixture
def bench() -> RelayBench:
    return RelayBench()


async def touched(bench: RelayBench, entries: Sequence[Unsent]) -> list[Unsent]:
    """Messages as the feed brings them again, those that still wait."""
    return [await bench.unsent(each.partition, each.id) for each in entries]


async def test_a_refused_message_is_parked_and_the_others_go_on(bench: RelayBench) -> None:
    """Found by sending one at a time; kept whole, with its reason, and told."""
    entries = await bench.publish("a", "bad", "c", "d")
    sender = bench.senders["events"]
    sender.refuses["bad"] = TOO_LARGE
    await bench.relay().relay(entries)
    assert sender.texts == ["a", "c", "d"]
    bench.clock.advance(3650 * 86_400)  # it never expires
    kept = await bench.stored(entries[1])
    assert kept is not None
    assert (kept["parked"]["reason"], "message" in kept, "unsent" in kept) == ("TooLarge", True, False)
    assert [(event.document, event.key_waits) for event in bench.told(OutboxParked)] == [(entries[1].id, False)]


async def test_a_parked_message_can_be_sent_again(bench: RelayBench) -> None:
    """Given `unsent` back, it is what it was: id and all."""
    (entry,) = await bench.publish("bad")
    sender = bench.senders["events"]
    sender.refuses["bad"] = TOO_LARGE
    await bench.relay().relay([entry])
    await bench.edit(entry, without="parked", unsent=entry.staged_at.timestamp())
    sender.refuses.clear()
    await bench.relay().relay(await touched(bench, [entry]))
    assert [message.message_id for message in sender.taken] == [entry.id.removeprefix("outbox-")]


async def test_many_that_are_too_large_are_parked(bench: RelayBench) -> None:
    """Together they are more than one commit takes, and a page that fails for ever would hold all behind it."""
    entries = [(await bench.publish("x" * 900_000))[0] for _ in range(3)]
    bench.senders["events"].refuses["x" * 900_000] = TOO_LARGE
    await bench.relay().relay(entries)
    assert (len(bench.told(OutboxParked)), await bench.waiting()) == (3, [])


async def test_the_largest_message_that_fits_a_commit_can_be_parked(bench: RelayBench) -> None:
    """However much the broker has to say about it."""
    largest = "x" * (1_572_864 - 1_400)
    (entry,) = await bench.publish(largest)
    bench.senders["events"].refuses[largest] = SendingRefused(SendRefusal.TOO_LARGE, "word " * 10_000)
    await bench.relay().relay([entry])
    assert await bench.waiting() == []


async def test_those_of_its_key_wait_where_they_must(bench: RelayBench) -> None:
    """Order before speed: what the same partition sends there waits, in this page and in later ones."""
    entries = [*await bench.publish("bad", "b", to="in-line"), *await bench.publish("other", account="2", to="in-line")]
    bench.senders["in-line"].refuses["bad"] = TOO_LARGE
    relay = bench.relay()
    await relay.relay(entries)
    await relay.relay([*await bench.publish("c", to="in-line"), *await bench.publish("elsewhere")])
    assert bench.senders["in-line"].texts == ["other"]
    assert bench.senders["events"].texts == ["elsewhere"]
    assert await bench.waiting() == ["bad", "b", "c"]
    assert [event.key_waits for event in bench.told(OutboxParked)] == [True]


async def test_the_feed_leaves_the_first_in_line_to_the_sweep(bench: RelayBench) -> None:
    """Its mark brings it back at once: it would be refused again and again."""
    entries = await bench.publish("bad", to="in-line")
    sender = bench.senders["in-line"]
    sender.refuses["bad"] = TOO_LARGE
    await bench.relay().relay(entries)
    tried = sender.requests
    await bench.relay().relay(await touched(bench, entries))
    assert sender.requests == tried


async def test_a_sweep_tries_the_first_in_line_and_tells_once(bench: RelayBench) -> None:
    """One request a sweep for as long as it is refused; not a write and not an alert each time."""
    entries = await bench.publish("bad", "b", to="in-line")
    sender = bench.senders["in-line"]
    sender.refuses["bad"] = TOO_LARGE
    await bench.relay().relay(entries)
    bench.clock.advance(600)
    bench.store.calls.clear()
    await bench.relay().sweep()
    await bench.relay().sweep()
    assert (sender.texts, "commit" in bench.store.calls, len(bench.told(OutboxParked))) == ([], False, 1)


async def test_a_mended_destination_takes_the_line_in_its_order(bench: RelayBench) -> None:
    """The first lets the others go on; what is published afterwards does not wait any more."""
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


async def test_a_message_that_was_given_up_lets_the_others_go_on(bench: RelayBench) -> None:
    """Somebody has parked the first in line by hand: the next sweep takes up what waited."""
    entries = await bench.publish("bad", "b", "c", to="in-line")
    sender = bench.senders["in-line"]
    sender.refuses["bad"] = TOO_LARGE
    await bench.relay().relay(entries)
    await bench.edit(entries[0], without="unsent", parked="by hand")
    bench.clock.advance(600)
    await bench.relay().sweep()
    await bench.relay().relay(await bench.publish("d", to="in-line"))
    assert sender.texts == ["b", "c", "d"]


async def test_the_next_in_line_may_be_refused_as_well(bench: RelayBench) -> None:
    """Then the others wait for that one."""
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


async def test_a_refusal_that_may_heal_is_tried_for_its_time(bench: RelayBench) -> None:
    """What comes behind it from its partition waits; then it is parked, and they go on in their order."""
    entries = [*await bench.publish("bad", "b"), *await bench.publish("other", account="2")]
    sender = bench.senders["events"]
    sender.refuses["bad"] = SendingRefused(SendRefusal.REFUSED, "internal error", heals_within=60)
    relay = bench.relay()
    with pytest.raises(SendingRefused):
        await relay.relay(entries, patience=50)
    assert (sender.texts, await bench.waiting()) == (["other"], ["bad", "b"])
    await relay.relay(entries, repeated=True, patience=50)
    assert (sender.texts, await bench.waiting()) == (["other", "b"], [])
    assert [event.reason for event in bench.told(OutboxParked)] == [SendRefusal.REFUSED]


async def test_a_refusal_that_has_healed_starts_anew(bench: RelayBench) -> None:
    """The time of one message is not held against the next."""
    relay, sender = bench.relay(), bench.senders["events"]
    missing = SendingRefused(SendRefusal.NOT_ALLOWED, "no right to send", heals_within=60)
    sender.fails = iter([missing])
    await relay.relay(await bench.publish("a"))
    bench.clock.advance(100)
    sender.fails = iter([missing])
    await relay.relay(await bench.publish("b"))
    assert (sender.texts, bench.told(OutboxParked)) == (["a", "b"], [])


async def test_a_destination_that_is_gone_takes_nothing_any_more(bench: RelayBench) -> None:
    """All that goes there is refused alike: nobody tries one after the other."""
    entries = await bench.publish(*(str(number) for number in range(20)))
    sender = bench.senders["events"]
    sender.refuses["0"] = SendingRefused(SendRefusal.NO_SUCH_DESTINATION, "not found")
    await bench.relay().relay(entries)
    assert (sender.requests, len(bench.told(OutboxParked))) == (1, 20)


async def test_an_undeclared_destination_waits_for_the_version_that_declares_it(bench: RelayBench) -> None:
    """While one version of the app makes room for another, the other may know it; after ten minutes nobody does."""
    entries = await bench.publish("a")
    relay = bench.relay(outlets={})
    with pytest.raises(SendingRefused, match="does not declare this destination"):
        await relay.relay(entries)
    assert await bench.waiting() == ["a"]
    bench.clock.advance(600)
    await relay.relay(entries, repeated=True)
    assert [event.reason for event in bench.told(OutboxParked)] == [SendRefusal.NO_SUCH_DESTINATION]
