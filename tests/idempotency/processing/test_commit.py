"""Tests how the units of a batch are merged and split into commits."""

import pytest

from shared.idempotency import (
    Conflict,
    Create,
    Delete,
    EntityAsMarker,
    Processed,
    Reason,
    Rejected,
    Replace,
    TransientFailure,
)
from shared.idempotency.documents.merging import merge
from tests.support.counter import DAY, Bench, delivery, kinds, many, parse


def recording_commits(bench):
    """Return a list that receives the number of operations of each successful commit."""
    sizes, commit = [], bench.store.commit

    async def recorded(partition, operations):
        etags = await commit(partition, operations)
        sizes.append(len(operations))
        return etags

    bench.store.commit = recorded
    return sizes


async def test_a_commit_that_is_too_large_is_halved_and_no_handler_runs_again():
    runs = []

    async def handler(message, work):
        runs.append(message)
        total = await work.get("account") or {"id": "account", "total": 0}
        work.upsert(total | {"total": total["total"] + 1})
        work.create({"id": f"scan-{total['total']}", "image": "x" * 290_000})

    bench = Bench(handler=handler)
    sizes = recording_commits(bench)
    assert kinds(await bench.consumer().consume_all(many(20))) == [Processed] * 20
    assert [size // 2 for size in sizes] == [5, 7, 4, 4]
    assert (len(runs), await bench.total()) == (20, 20)


def own_ids(work, count):
    return [f"{work.delivery.message_id}-{number}" for number in range(count)]


async def rewrites_the_same_60(message, work):
    for number in range(60):
        work.upsert({"id": f"seat-{number}"})


async def creates_its_own_60(message, work):
    for id in own_ids(work, 60):
        work.create({"id": id})


async def reads_its_own(message, work):
    work.upsert(await work.get(work.delivery.message_id) or {"id": work.delivery.message_id})


@pytest.mark.parametrize(
    ("handler", "expected"),
    [(rewrites_the_same_60, [63]), (creates_its_own_60, [61, 61, 61]), (reads_its_own, [6])],
)
async def test_events_share_a_commit_as_far_as_it_has_room(handler, expected):
    bench = Bench(handler=handler)
    sizes = recording_commits(bench)

    assert kinds(await bench.consumer().consume_all(many(3))) == [Processed] * 3
    assert sizes == expected
    assert bench.store.calls.count("commit") == len(expected)


async def test_a_first_event_that_leaves_no_room_for_the_fence_is_rejected_alone():
    runs = []

    async def handler(message, work):
        runs.append(message)
        assert len(runs) < 10, "the batch makes no progress"
        await work.get("settings")
        for id in own_ids(work, message["amount"]):
            work.create({"id": id})

    batch = [delivery({"amount": 99}, message_id="large"), delivery({"amount": 1}, message_id="small")]
    large, small = await Bench(handler=handler).consumer().consume_all(batch, retry_budget=0)
    assert (large.reason, small) == (Reason.TOO_LARGE, Processed(None))


async def test_a_failure_that_rests_on_no_write_counts_although_its_group_needs_two_commits():
    parsed = []

    def noting(received):
        parsed.append(received.message_id)
        return parse(received)

    async def handler(message, work):
        if work.delivery.message_id == "down":
            raise TransientFailure("The scanner is down.")
        work.create({"id": work.delivery.message_id, "image": "x" * 1_200_000})

    bench = Bench(handler=handler)
    batch = [delivery(raw=b"{", message_id="invalid"), *many(2), delivery(message_id="down")]
    with pytest.raises(TransientFailure, match="scanner"):
        await bench.consumer(parse=noting).consume_all(batch, retry_budget=0)
    assert parsed == ["invalid", "1-0", "1-1", "down"]


async def test_a_store_that_returns_no_etags_makes_later_units_run_again():
    async def handler(message, work):
        total = await work.get("account") or {"id": "account", "total": 0}
        work.upsert(total | {"total": total["total"] + 1})
        work.create({"id": f"scan-{total['total']}", "image": "x" * 900_000})

    async def commit(partition, operations):
        await bench.memory.commit(partition, operations)

    bench = Bench(handler=handler)
    bench.store.commit = commit
    assert kinds(await bench.consumer().consume_all(many(5))) == [Processed] * 5
    assert await bench.total() == 5


async def test_two_events_for_one_entity_do_not_share_its_marker():
    async def handler(message, work):
        trip = await work.get("trip") or {"id": "trip", "km": 0}
        work.upsert(trip | {"km": trip["km"] + 10})

    bench = Bench(handler=handler, placement=EntityAsMarker(lambda _: "trip"))
    for attempt, first in ((1, "Processed"), (2, "Duplicate")):
        outcomes = await bench.consumer().consume_all(many(2, attempt=attempt))
        assert (type(outcomes[0]).__name__, outcomes[1].reason) == (first, Reason.IDENTITY_MISMATCH)
    assert (await bench.memory.read("1", "trip")).body["km"] == 10


@pytest.mark.parametrize(
    "bodies",
    [
        [{"member": "b", "email": "taken"}, {"member": "c", "email": "free"}],
        [{"member": "b", "email": "taken", "changes": "c"}, {"member": "c", "email": "free"}][::-1],
    ],
    ids=["in its own document", "in the document of an earlier event"],
)
async def test_a_unique_key_violation_rejects_only_the_event_that_causes_it(bodies):
    async def register(message, work):
        work.create({"id": message["member"], "email": None if "changes" in message else message["email"]})
        if "changes" in message:
            work.replace(await work.get(message["changes"]) | {"email": message["email"]})

    async def commit(partition, operations):
        for index, each in enumerate(operations):
            if each.body["email"] == "taken":
                raise Conflict("409", index=index, bookmark="now")
        return await bench.memory.commit(partition, operations)

    bench = Bench(handler=register, placement=EntityAsMarker(lambda each: each.message_id))
    await bench.memory.commit("1", [Create("a", {"email": "taken"})])
    bench.store.commit = commit
    events = [delivery(body, message_id=body["member"]) for body in bodies]
    outcomes = dict(zip((body["member"] for body in bodies), await bench.consumer().consume_all(events), strict=True))
    assert kinds([outcomes["b"], outcomes["c"]]) == [Rejected, Processed]
    assert outcomes["b"].reason is Reason.ALREADY_EXISTS
    assert "unique key" in outcomes["b"].description
    assert sum(bench.clock.slept) < 1


@pytest.mark.parametrize("later", [Replace("a", {}, "stored"), Delete("a", "stored")])
def test_a_write_that_would_conflict_with_an_earlier_one_is_not_merged(later):
    assert merge([Replace("a", {"n": 1}, "stored")], [later]) is None


async def test_an_entity_that_is_created_and_deleted_in_one_batch_leaves_a_tombstone_that_expires():
    async def handler(message, work):
        work.create({"id": work.delivery.message_id})
        if "deletes" in message:
            await work.get(message["deletes"])
            work.delete(message["deletes"])

    bench = Bench(handler=handler, placement=EntityAsMarker(lambda each: each.message_id, DAY))
    sizes = recording_commits(bench)
    batch = [delivery({}, message_id="a"), delivery({"deletes": "a"}, message_id="b")]
    assert kinds(await bench.consumer().consume_all(batch)) == [Processed] * 2
    assert sizes == [2]
    assert (await bench.memory.read("1", "a")).ttl == DAY.seconds
