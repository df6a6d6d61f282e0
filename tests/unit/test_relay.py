"""The relay: what is staged is sent in its order, and marked after the broker's word and not before."""

from itertools import repeat

import pytest

from shared.idempotency import Doubtful, OutboxSent, RelayRetrying, TransientFailure
from tests.faulty_store import FaultyStore
from tests.relaying import RelayBench, down


@pytest.fixture
def bench() -> RelayBench:
    return RelayBench()


async def test_what_is_published_is_sent_and_marked(bench: RelayBench) -> None:
    """One request to the broker, one commit; the mark tells when, forgets the body, and is gone after a week."""
    entries = await bench.publish("a", "b")
    bench.clock.advance(2)
    await bench.relay().relay(entries)
    assert bench.senders["events"].texts == ["a", "b"]
    assert (bench.senders["events"].requests, bench.store.calls) == (1, ["commit"])
    kept = await bench.stored(entries[0])
    assert kept is not None
    assert (kept["sentAt"], "message" in kept, "unsent" in kept) == (bench.clock.now().isoformat(), False, False)
    assert [event.seconds for event in bench.told(OutboxSent)] == [2, 2]
    bench.clock.advance(7 * 86_400)
    assert await bench.stored(entries[0]) is None


async def test_nothing_is_marked_before_the_brokers_word(bench: RelayBench) -> None:
    """A broker that does not answer leaves everything as it was."""
    entries = await bench.publish("a")
    bench.senders["events"].fails = down()
    with pytest.raises(TransientFailure):
        await bench.relay().relay(entries)
    assert (await bench.waiting(), "commit" in bench.store.calls, bench.told(OutboxSent)) == (["a"], False, [])


async def test_an_unreachable_broker_is_waited_for(bench: RelayBench) -> None:
    """With growing pauses, told each time, and in order once it is back."""
    entries = await bench.publish("a", "b")
    sender = bench.senders["events"]
    sender.fails = down(3)
    await bench.relay().relay(entries)
    assert sender.texts == ["a", "b"]
    assert bench.clock.slept == [0.25, 0.5, 1.0]
    assert {(event.destination, event.waiting) for event in bench.told(RelayRetrying)} == {("events", 2)}


async def test_what_was_taken_before_the_broker_was_lost_is_marked(bench: RelayBench) -> None:
    """A page takes several requests; only what is left waits."""
    entries = await bench.publish("a", "b", "c", "d", "e")
    sender = bench.senders["events"]
    sender.most, sender.fails = 2, iter([None, TransientFailure("nobody answers")])
    with pytest.raises(TransientFailure):
        await bench.relay().relay(entries, patience=0)
    assert (sender.texts, await bench.waiting()) == (["a", "b"], ["c", "d", "e"])


async def test_patience_ends(bench: RelayBench) -> None:
    """What stands in the way is raised within the invocation's time: the trigger's policy goes on waiting."""
    entries = await bench.publish("a")
    bench.senders["events"].fails = down()
    with pytest.raises(TransientFailure, match="nobody answers"):
        await bench.relay().relay(entries, patience=10)
    assert 5 < sum(bench.clock.slept) < 10


async def test_a_broker_that_asks_to_wait_is_obeyed(bench: RelayBench) -> None:
    """For as long as it says, if that is longer than the pause."""
    entries = await bench.publish("a")
    bench.senders["events"].fails = repeat(TransientFailure("too busy", retry_after=10))
    with pytest.raises(TransientFailure):
        await bench.relay().relay(entries)
    assert bench.clock.slept == [10, 10]


async def test_destinations_do_not_wait_for_each_other(bench: RelayBench) -> None:
    """One that is out of reach holds its own messages only."""
    entries = [*await bench.publish("a"), *await bench.publish("b", to="in-line"), *await bench.publish("c")]
    bench.senders["events"].fails = down()
    with pytest.raises(TransientFailure):
        await bench.relay().relay(entries, patience=0)
    assert bench.senders["in-line"].texts == ["b"]
    assert await bench.waiting() == ["a", "c"]


async def test_a_store_that_fails_makes_nobody_send_twice(bench: RelayBench) -> None:
    """What the broker has taken is remembered until it is marked."""
    entries = await bench.publish("a", "b")
    bench.store.on_commit = [TransientFailure("too many requests")]
    await bench.relay().relay(entries)
    assert bench.senders["events"].texts == ["a", "b"]
    assert (await bench.waiting(), bench.sent_again()) == ([], [False, False])
    assert [event.destination for event in bench.told(RelayRetrying)] == [None]


async def test_a_bug_in_one_partition_leaves_the_others_marked(bench: RelayBench) -> None:
    """It is raised when patience has run out, and nothing is sent twice until then."""
    entries = [*await bench.publish("a"), *await bench.publish("b", account="2")]
    bench.store.on_commit = [ZeroDivisionError()]
    await bench.relay().relay(entries)
    assert (bench.senders["events"].texts, await bench.waiting()) == (["a", "b"], [])


async def test_the_lost_answer_of_a_mark_is_not_taken_for_somebody_elses(bench: RelayBench) -> None:
    """The second try finds the message marked: by us, as far as anybody knows."""
    entries = await bench.publish("a", "b")
    bench.store.on_commit = ["lose the answer"]
    await bench.relay().relay(entries)
    assert (bench.senders["events"].texts, bench.sent_again()) == (["a", "b"], [False, False])


async def test_a_mark_that_never_arrived_is_written_again(bench: RelayBench) -> None:
    """Lost on its way there: nobody can tell, and nothing is sent again for it."""
    entries = await bench.publish("a")
    bench.store.on_commit = [Doubtful("the connection broke")]
    await bench.relay().relay(entries)
    assert (bench.senders["events"].texts, await bench.waiting()) == (["a"], [])


async def test_two_relays_on_one_page_lose_nothing(bench: RelayBench) -> None:
    """Both send, with the same ids; one marks, and the other learns it with one look however many there are."""
    entries = await bench.publish(*(str(number) for number in range(40)))
    late = FaultyStore(bench.memory)

    async def first_the_other() -> None:
        await bench.relay().relay(entries)

    late.on_commit = [first_the_other]
    await bench.relay(store=late).relay(entries)
    ids = [message.message_id for message in bench.senders["events"].taken]
    assert (len(ids), len(set(ids)), await bench.waiting()) == (80, 40, [])
    assert bench.sent_again() == [False] * 40 + [True] * 40
    assert late.calls == ["commit", "read_many"]


async def test_what_somebody_else_has_marked_in_part_is_marked_in_full(bench: RelayBench) -> None:
    """Those of a page that are left still get their mark."""
    entries = await bench.publish("a", "b", "c", "d")
    late = FaultyStore(bench.memory)

    async def some() -> None:
        await bench.relay().relay([entries[1], entries[2]])

    late.on_commit = [some]
    await bench.relay(store=late).relay(entries)
    assert await bench.waiting() == []
    assert late.calls == ["commit", "read_many", "commit"]


async def test_a_page_that_was_here_before_is_looked_up_first(bench: RelayBench) -> None:
    """The instance that died had sent a part of it, and has marked that."""
    entries = await bench.publish("a", "b", "c")
    await bench.relay().relay(entries[:2])
    await bench.relay().relay(entries, repeated=True)
    assert bench.senders["events"].texts == ["a", "b", "c"]


async def test_a_backlog_is_looked_up_first(bench: RelayBench) -> None:
    """After an outage a sweep may have sent what the feed brings only now."""
    entries = await bench.publish("a")
    bench.clock.advance(301)
    entries += await bench.publish("b")
    await bench.relay().sweep()
    await bench.relay().relay(entries)
    assert bench.senders["events"].texts == ["a", "b"]


async def test_what_is_fresh_costs_no_look(bench: RelayBench) -> None:
    """A page on its way for a few minutes is sent at once."""
    entries = await bench.publish("a")
    bench.clock.advance(299)
    await bench.relay().relay(entries)
    assert bench.store.calls == ["commit"]


async def test_connections_are_given_back(bench: RelayBench) -> None:
    """All of them."""
    await bench.relay().close()
    assert [sender.closed for sender in bench.senders.values()] == [True, True]
