"""Many deliveries at once under lost answers, lost races, outages, bugs, and everything together."""

import asyncio
import random
from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from shared.idempotency import (
    CompletedMarkers,
    Conflict,
    Create,
    Delivery,
    DeliveryEnded,
    Doubtful,
    Duplicate,
    EntityAsMarker,
    PreconditionFailed,
    Processed,
    Reason,
    Rejected,
    Retrying,
    TooLarge,
    TransientFailure,
    Upsert,
)
from shared.idempotency.markers.tombstones import existing
from tests.support.counter import DAY, Bench, add, delivery, entity_bench, kinds, many, parse, spread


@pytest.fixture
def bench() -> Bench:
    return Bench()


async def test_markers_promised_and_never_found_are_transient(bench):
    """A conflict on a marker that no read shows is given back when the retry budget ends; nothing runs for ever."""
    await bench.consumer().consume_all(many(3))

    async def read_many(partition, ids, *, bookmark=None):
        return {}

    async def read(partition, id, *, bookmark=None):
        return await bench.memory.read(partition, id) if id == "account" else None

    bench.store.read_many, bench.store.read = read_many, read
    with pytest.raises(TransientFailure, match="not yet readable"):
        await bench.consumer().consume_all(many(3), retry_budget=5)


async def test_an_answer_lost_after_the_commit_is_recognised_as_our_own(bench):
    """One read of the markers tells that it was us: all processed, nothing committed again."""
    bench.store.on_commit = ["lose the answer"]
    outcomes = await bench.consumer().consume_all(many(10), retry_budget=60)
    assert kinds(outcomes) == [Processed] * 10
    assert bench.store.calls == ["read", "commit", "read_many"]


async def test_a_doubtful_commit_that_never_happened_is_committed_again(bench):
    """The markers are looked for, are not there, and the work is done."""
    bench.store.on_commit = [Doubtful("no answer")]
    assert kinds(await bench.consumer().consume_all(many(10), retry_budget=60)) == [Processed] * 10
    assert await bench.total() == 10


async def test_a_lost_race_runs_the_handlers_again_on_fresh_state(bench):
    """Somebody else changes the account between read and commit: nothing of theirs or ours is lost."""
    await bench.consumer().consume(delivery(message_id="m0"))

    async def somebody_else_adds() -> None:
        await bench.memory.commit("1", [Upsert("account", {"id": "account", "total": 100})])

    bench.store.on_commit = [somebody_else_adds]
    outcomes = await bench.consumer().consume_all(many(3))
    assert kinds(outcomes) == [Processed] * 3
    assert await bench.total() == 103


async def test_a_document_that_another_message_created_rejects_its_event_alone(bench):
    """One blind create that can never succeed is rejected; its neighbours are processed."""
    await bench.memory.commit("1", [Create("d1", {"id": "d1"})])

    async def blind(message, work):
        work.create({"id": f"d{message['amount']}"})

    events = [delivery({"amount": n}, message_id=f"m{n}") for n in range(3)]
    outcomes = await bench.consumer(handler=blind).consume_all(events, retry_budget=60)
    assert kinds(outcomes) == [Processed, Rejected, Processed]
    assert outcomes[1].reason is Reason.ALREADY_EXISTS


async def test_an_outage_is_waited_out(bench):
    """Throttled three times, then done."""
    bench.store.on_commit = [TransientFailure("throttled")] * 3
    assert kinds(await bench.consumer().consume_all(many(10), retry_budget=60)) == [Processed] * 10


async def test_a_failing_partition_does_not_hold_up_the_others(bench):
    """One account cannot be written: its failure is raised after the other is done, and a retry finishes the rest."""
    good, bad = many(3, account="a"), many(3, account="b")
    plain_commit = bench.store.commit

    async def commit(partition, operations):
        if partition == "b":
            raise TransientFailure("down")
        return await plain_commit(partition, operations)

    bench.store.commit = commit
    with pytest.raises(TransientFailure, match="down"):
        await bench.consumer().consume_all([*bad, *good])
    assert (await bench.total("a"), await bench.total("b")) == (3, 0)
    bench.store.commit = plain_commit
    outcomes = await bench.consumer().consume_all([*many(3, account="b", attempt=2), *many(3, account="a", attempt=2)])
    assert kinds(outcomes) == [Processed] * 3 + [Duplicate] * 3


async def test_a_bug_on_arrival_is_raised_after_the_others_are_done(bench):
    """An event whose identity cannot even be asked for stops nobody else, and is told and raised like any other bug."""

    def identity(delivery):
        return {"1-0": "a", "1-1": "b"}[delivery.message_id]

    with pytest.raises(KeyError, match="1-2"):
        await bench.consumer(identity=identity).consume_all(many(3))
    assert await bench.total() == 2
    assert sum(isinstance(event, DeliveryEnded) for event in bench.events) == 3


async def test_a_programming_error_is_raised_after_the_others_are_done(bench):
    """A bug is the host's to retry: earlier events are done, its own writes are not, and later events wait."""

    async def broken(message, work):
        result = await add(message, work)
        if message["amount"] == 2:
            raise ZeroDivisionError
        return result

    events = [delivery({"amount": n}, message_id=f"m{n}") for n in (1, 2, 3)]
    with pytest.raises(ZeroDivisionError):
        await bench.consumer(handler=broken).consume_all(events)
    assert await bench.total() == 1
    ended = [event for event in bench.events if isinstance(event, DeliveryEnded)]
    assert [type(event.outcome) for event in ended] == [Processed, type(None), type(None)]
    assert [type(event.error) for event in ended] == [type(None), ZeroDivisionError, ZeroDivisionError]


@pytest.mark.parametrize("where", ["parse", "identity", "partition"])
async def test_a_programming_error_anywhere_fails_one_event(bench, where):
    """Five events of one account, and the declaration stumbles over the third: the other four are done."""

    def stumble(delivery, result):
        if delivery.message_id == "1-2":
            raise KeyError("missing")
        return result

    parts = {
        "parse": lambda d: stumble(d, parse(d)),
        "identity": lambda d: stumble(d, d.message_id),
        "partition": lambda d: stumble(d, d.partition_key),
    }
    consumer = bench.consumer(**{where: parts[where]})
    for _ in range(2):
        with pytest.raises(KeyError):
            await consumer.consume_all(many(5))
    assert (await consumer.consume_all(many(5)))[2].reason is Reason.FAILED
    assert await bench.total() == 4


async def test_a_handler_that_asks_for_later_is_not_overtaken(bench):
    """What one event waits for is not there yet; later events of its partition wait with it."""

    async def choosy(message, work):
        if message["amount"] == 2:
            raise TransientFailure("not yet")
        return await add(message, work)

    events = [delivery({"amount": n}, message_id=f"m{n}") for n in (1, 2, 3)]
    with pytest.raises(TransientFailure, match="not yet"):
        await bench.consumer(handler=choosy).consume_all(events, retry_budget=5)
    assert await bench.total() == 1


async def test_an_outage_is_asked_about_once_and_not_for_each_event(bench):
    """The handler's own read finds the database down: that is no single event's matter."""
    bench.store.on_read = [TransientFailure("down")] * 100
    with pytest.raises(TransientFailure, match="down"):
        await bench.consumer().consume_all(many(50), retry_budget=0)
    assert bench.store.calls == ["read"]


@pytest.mark.parametrize("attempt", [1, 2])
async def test_a_rejection_of_the_groups_own_request_is_each_events_own(bench, attempt):
    """Whatever refuses, and wherever: an outcome of each event, never an exception of the batch."""

    async def refuse(*args, **kwargs):
        raise TooLarge("the database says so")

    bench.store.read_many = bench.store.commit = refuse
    outcomes = await bench.consumer().consume_all(many(3, attempt=attempt))
    assert [outcome.reason for outcome in outcomes] == [Reason.TOO_LARGE] * 3


async def test_an_entity_that_a_later_event_removes_ends_as_one_by_one():
    """Created by one event of a batch and deleted by the next: both are processed, and nothing is left."""
    bench = entity_bench()

    async def come_and_go(message, work):
        if previous := message.get("removes"):
            await work.get(previous)
            work.delete(previous)
        work.create({"id": f"m{message['amount']}"})

    events = [
        delivery({"amount": 1}, message_id="m1"),
        delivery({"amount": 2, "removes": "m1"}, message_id="m2"),
        delivery({"amount": 3}, message_id="m3"),
    ]
    assert kinds(await bench.consumer(handler=come_and_go).consume_all(events)) == [Processed] * 3
    assert [existing(await bench.memory.read("1", id)) is not None for id in ("m1", "m2", "m3")] == [False, True, True]


@pytest.mark.parametrize("stored", [None, "text", 7, [], {}, {"key": "k"}])
async def test_a_document_with_something_else_for_a_marker_stops_nobody_else(stored):
    """An entity whose member is no marker is an identity mismatch; its neighbours go through."""
    bench = entity_bench()

    async def open_many(message, work):
        work.create({"id": f"m{message['amount']}"})

    await bench.memory.commit("1", [Create("m1", {"id": "m1", "marker": stored})])
    events = [delivery({"amount": n}, message_id=f"m{n}") for n in range(3)]
    outcomes = await bench.consumer(handler=open_many).consume_all(events)
    assert kinds(outcomes) == [Processed, Rejected, Processed]
    assert outcomes[1].reason is Reason.IDENTITY_MISMATCH


async def test_a_malformed_twin_is_told_apart_from_a_reused_id(bench):
    """Nobody has processed the id when its first copy cannot be read: malformed, and the good copy is processed."""
    outcomes = await bench.consumer().consume_all(
        [delivery(raw=b"\xff", message_id="m1"), *many(2), delivery(message_id="m1")]
    )
    assert kinds(outcomes) == [Rejected, Processed, Processed, Processed]
    assert outcomes[0].reason is Reason.MALFORMED


@pytest.mark.parametrize(
    ("staged", "reason"),
    [({"removes": "m1"}, Reason.FINGERPRINT_MISMATCH), ({"creates": "m7"}, Reason.IDENTITY_MISMATCH)],
    ids=["its marker is removed", "its marker's place is taken"],
)
async def test_what_cannot_be_read_is_judged_after_those_before_it(staged, reason):
    """The event before it changes what is found under its marker's id: it ends as it would one by one."""
    bench = entity_bench()
    bench.placement = EntityAsMarker(lambda each: each.message_id.removesuffix("-again"))

    async def change(message, work):
        if removed := message.get("removes"):
            await work.get(removed)
            work.delete(removed)
        work.create({"id": message["creates"]})

    consumer = bench.consumer(handler=change)
    await consumer.consume(delivery({"creates": "m1"}, message_id="m1"))
    unreadable = delivery(raw=b"\xff", message_id="m1" if "removes" in staged else "m7-again")
    before = delivery({"creates": "m7"} | staged, message_id="m7")
    assert [getattr(end, "reason", None) for end in await consumer.consume_all([before, unreadable])] == [None, reason]


async def test_what_cannot_be_read_does_not_split_a_commit(bench):
    """One unreadable event among ten costs one look for its marker, and the nine share one commit."""
    events = many(10)
    events[4] = delivery(raw=b"\xff", message_id="bad")
    await bench.consumer().consume_all(events)
    assert bench.store.calls.count("commit") == 1


async def test_a_groups_reads_carry_the_bookmark_of_what_refused_it(bench):
    """After a conflict on a marker, and after a lost race, the store is asked for at least what was met."""
    await bench.consumer().consume(delivery(message_id="1-0"))
    bench.store.bookmarks.clear()
    bench.store.on_commit = [Conflict("there", index=0, bookmark="lsn 7")]
    await bench.consumer().consume_all(many(3))
    assert bench.store.bookmarks == [None, "lsn 7", "lsn 7"]
    bench.store.bookmarks.clear()
    bench.store.on_commit = [PreconditionFailed("etag", index=3, bookmark="lsn 9")]
    await bench.consumer().consume_all([delivery(message_id=f"n{n}") for n in range(2)])
    assert bench.store.bookmarks == [None, "lsn 9", "lsn 9"]  # the check for a tombstone, and the handler's read


async def test_races_are_counted_anew_after_a_commit(bench):
    """Five lost races before each of two commits are not ten of one: nothing waits as if it were contention."""
    sizes = iter([5, 0, 5, 0, 0, 0])
    left = {"races": next(sizes)}
    plain_commit = bench.store.commit

    async def commit(partition, operations):
        if left["races"]:
            left["races"] -= 1
            raise PreconditionFailed("etag", index=len(operations) - 1)
        left["races"] = next(sizes, 0)
        return await plain_commit(partition, operations)

    bench.store.commit = commit
    await bench.consumer().consume_all(many(120))
    assert not [event for event in bench.events if isinstance(event, Retrying)]


async def test_a_repeat_inside_a_batch_costs_no_request(bench):
    """A hot duplicate is judged by what the batch itself has committed, or by what the process remembers."""
    consumer = bench.consumer(cache=CompletedMarkers(100, DAY.duration))
    events = many(3)
    await consumer.consume_all([*events, *events])
    assert bench.store.calls == ["read", "commit"]
    bench.store.calls.clear()
    assert kinds(await consumer.consume_all(events)) == [Duplicate] * 3
    assert bench.store.calls == []


async def test_what_was_not_committed_is_not_remembered(bench):
    """A commit that failed in between leaves nothing in the cache: the next copy is processed, not a duplicate."""
    consumer = bench.consumer(cache=CompletedMarkers(100, DAY.duration))
    bench.store.on_commit = [TransientFailure("down")]
    with pytest.raises(TransientFailure):
        await consumer.consume_all(many(3), retry_budget=0)
    assert kinds(await consumer.consume_all(many(3))) == [Processed] * 3


async def test_at_most_eight_partitions_commit_side_by_side(bench):
    """Twenty accounts in a batch: eight commits are open at once, never more, and all of them are done."""
    open_now, most = 0, 0
    plain_commit = bench.store.commit

    async def commit(partition, operations):
        nonlocal open_now, most
        open_now += 1
        most = max(most, open_now)
        for _ in range(3):
            await asyncio.sleep(0)
        open_now -= 1
        return await plain_commit(partition, operations)

    bench.store.commit = commit
    events = [delivery(message_id="m", account=str(n)) for n in range(20)]
    assert kinds(await bench.consumer().consume_all(events)) == [Processed] * 20
    assert most == 8


async def test_after_a_shared_read_that_failed_each_partition_reads_alone(bench):
    """One in trouble holds up nobody else, and none of them takes the failure for "there is nothing"."""
    await bench.consumer().consume_all(spread(20))
    bench.store.calls.clear()
    bench.store.on_read.append(TransientFailure("down"))
    more = [replace(each, message_id="m2") for each in spread(20)]
    assert kinds(await bench.consumer().consume_all(more)) == [Processed] * 20
    assert {await bench.total(str(n)) for n in range(20)} == {2}
    assert sorted(bench.store.calls) == [*["commit"] * 20, *["read"] * 20, "read_across"]


async def test_one_id_in_two_partitions_is_two_messages(bench):
    """Movement 7 of one article and movement 7 of another: both are processed, cache or not."""
    consumer = bench.consumer(cache=CompletedMarkers(100, DAY.duration))
    for account in "ab":
        assert isinstance(await consumer.consume(delivery(message_id="m7", account=account)), Processed)
    both = [delivery(message_id="m8", account=account) for account in "ab"]
    assert kinds(await consumer.consume_all(both)) == [Processed] * 2
    assert (await bench.total("a"), await bench.total("b")) == (10, 10)


async def test_two_messages_that_create_the_same_document_do_not_hold_up_the_batch(bench):
    """Different ids, one document: the first is processed, the second rejected, as if they had come one by one."""

    async def blind(message, work):
        work.create({"id": f"d{message['amount']}"})

    events = [delivery({"amount": n}, message_id=id) for id, n in (("a", 1), ("b", 1), ("c", 2))]
    outcomes = await bench.consumer(handler=blind).consume_all(events, retry_budget=60)
    assert kinds(outcomes) == [Processed, Rejected, Processed]
    assert outcomes[1].reason is Reason.ALREADY_EXISTS


async def test_entities_that_carry_their_markers_share_a_commit():
    """The other placement keeps its promise in a batch, too."""

    async def open_many(message, work):
        work.create({"id": f"m{message['amount']}"})

    bench = entity_bench()
    events = [delivery({"amount": n}, message_id=f"m{n}") for n in range(5)]
    assert kinds(await bench.consumer(handler=open_many).consume_all(events)) == [Processed] * 5
    assert bench.store.calls == ["commit"]
    assert kinds(await bench.consumer(handler=open_many).consume_all(events)) == [Duplicate] * 5
    await bench.memory.commit("1", [Create("m9", {"id": "m9"})])
    outcomes = await bench.consumer(handler=open_many).consume_all(
        [delivery({"amount": n}, message_id=f"m{n}") for n in (8, 9)]
    )
    assert kinds(outcomes) == [Processed, Rejected]


async def test_two_owners_of_a_partition_have_one_effect(bench):
    """Old and new owner run the same events at the same time: every event counts once."""
    events = [*many(20, account="a"), *many(20, account="b")]
    consumer = bench.consumer()
    both = await asyncio.gather(*(consumer.consume_all(events, retry_budget=60) for _ in range(2)))
    for one, other in zip(*both, strict=True):
        assert sorted(kinds([one, other]), key=str) == [Duplicate, Processed]
    assert (await bench.total("a"), await bench.total("b")) == (20, 20)


ids = st.integers(0, 11)
faults = st.sampled_from(["none", "lose the answer", "doubt", "throttle", "race"])


@given(
    st.lists(st.lists(ids, min_size=1, max_size=12), min_size=1, max_size=6),
    st.lists(faults, max_size=6),
    st.booleans(),
)
async def test_any_interleaving_of_redeliveries_gives_the_sums_of_one_pass(batches, trouble, together):
    """Whatever repeats, in whatever batches, with whatever faults, one after the other or side by side."""
    bench = Bench()

    async def race() -> None:
        for account in "012":
            if found := await bench.memory.read(account, "account"):
                await bench.memory.commit(account, [Upsert("account", found.body)])  # same sum, another version

    async def nothing() -> None: ...

    steps = {"none": nothing, "lose the answer": "lose the answer", "race": race}
    bench.store.on_commit = [
        steps.get(fault) or (Doubtful("no answer") if fault == "doubt" else TransientFailure("throttled"))
        for fault in trouble
    ]
    consumer = bench.consumer(random=random.Random(1).random)  # noqa: S311 - jitter of a test
    runs = [consumer.consume_all([movement(n) for n in batch], retry_budget=900) for batch in batches]
    outcomes = await asyncio.gather(*runs) if together else [await run for run in runs]
    seen = {n for batch in batches for n in batch}
    for account in "012":
        assert await bench.total(account) == sum(n + 1 for n in seen if str(n % 3) == account)
    assert sum(isinstance(outcome, Processed) for batch in outcomes for outcome in batch) == len(seen)


def movement(n: int) -> Delivery:
    """Message n always says the same: n + 1 for account n modulo 3."""
    return delivery({"amount": n + 1}, message_id=f"m{n}", account=str(n % 3))
