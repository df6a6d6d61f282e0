"""Tests that concurrent invocations for one partition take turns and share commits, without harming each other."""

import asyncio
from contextvars import ContextVar
from functools import partial
from itertools import count, pairwise
from random import Random

import pytest

from shared.idempotency import (
    DeliveryEnded,
    Duplicate,
    Effect,
    OutboxMessage,
    PreconditionFailed,
    Processed,
    Refused,
    Rejected,
    TransientFailure,
    Upsert,
)
from shared.idempotency.processing.turns import LONGEST_TURN
from tests.idempotency.slow_store import LATENCY, in_slots, slow_bench
from tests.support.counter import delivery, kinds, many, spread
from tests.support.effect_bench import virtual_time
from tests.support.relaying import EVENTS, unsent_in


async def deposit(message, work):
    account = await work.get("account") or {"id": "account", "total": 0}
    await asyncio.sleep(message.get("seconds", 0))
    if message.get("bug"):
        raise KeyError("bug")
    if account["total"] + message["amount"] < 0:
        raise Refused("Insufficient funds.")
    work.upsert(account | {"total": account["total"] + message["amount"]})
    return account["total"] + message["amount"]


async def contended(handler=deposit, **options):
    """Return a bench and its consumer just after a conflict on account 1, whose total is 0."""
    bench = slow_bench(handler=handler)
    consumer = bench.consumer(**options)
    await asyncio.gather(*(consumer.consume(each) for each in many(2, amount=0)))
    bench.store.requests.clear()
    bench.store.commits.clear()
    return bench, consumer


def start(consumer, *bodies, retry_budget=0):
    """Start an invocation for each body. The message ids are g0, g1 and so on."""
    messages = [delivery(body, message_id=f"g{n}") for n, body in enumerate(bodies)]
    return [asyncio.create_task(consumer.consume(each, retry_budget=retry_budget)) for each in messages]


def amounts(*values):
    return [{"amount": value} for value in values]


@virtual_time
async def test_a_busy_key_costs_under_half_a_request_for_each_message_and_is_no_slower_than_many_keys():
    seconds = {}
    for name, messages in (("many keys", spread(800)), ("one key", many(800))):
        bench = slow_bench(handler=deposit)
        began = bench.clock.monotonic()
        outcomes = await in_slots(bench.consumer(), messages)
        seconds[name] = bench.clock.monotonic() - began
    assert sorted(outcome.result for outcome in outcomes) == list(range(1, 801))
    assert bench.store.requests.total() <= 0.25 * 800
    assert seconds["one key"] <= seconds["many keys"] * 1.1  # the first conflicts cost a few round trips


@virtual_time
async def test_several_instances_on_one_key_lose_no_update():
    bench, messages = slow_bench(handler=deposit), many(900)
    shares = await asyncio.gather(*(in_slots(bench.consumer(), messages[n::3]) for n in range(3)))
    assert sorted(outcome.result for share in shares for outcome in share) == list(range(1, 901))
    assert bench.store.requests.total() <= 900


@pytest.mark.parametrize("seconds", [0.2, 1])
@pytest.mark.parametrize(("after_a_conflict", "delay"), [(False, 0), (True, 1.5)])
@virtual_time
async def test_slow_handlers_that_do_not_conflict_stay_concurrent(seconds, after_a_conflict, delay):
    async def handler(message, work):
        if not message["amount"]:
            return await deposit(message, work)
        await asyncio.sleep(seconds)
        work.create({"id": f"entry-{work.delivery.message_id}"})
        return None

    bench, consumer = await contended(handler)
    if not after_a_conflict:
        consumer = bench.consumer()
    began = bench.clock.monotonic()
    messages = [delivery(message_id=f"slow-{n}") for n in range(160)]
    assert kinds(await in_slots(consumer, messages)) == [Processed] * 160
    assert bench.clock.monotonic() - began <= 10 * (seconds + LATENCY) + delay + 1e-6


@virtual_time
async def test_a_lone_message_does_not_wait_for_a_group_to_fill():
    bench, consumer = await contended()
    began = bench.clock.monotonic()
    await consumer.consume(delivery())
    assert bench.clock.monotonic() - began == pytest.approx(2 * LATENCY)


@virtual_time
async def test_each_handler_runs_in_its_own_task_and_context_with_its_own_unit_of_work():
    invocation, seen = ContextVar("invocation", default=None), []

    async def handler(message, work):
        seen.append((invocation.get(), asyncio.current_task(), work))
        return await deposit(message, work)

    async def invoke(name):
        invocation.set(name)
        await consumer.consume(delivery(message_id=name))

    bench, consumer = await contended(handler)
    seen.clear()
    tasks = {name: asyncio.create_task(invoke(name)) for name in "abc"}
    await asyncio.gather(*tasks.values())
    assert [(name, task) for name, task, _ in seen] == list(tasks.items())
    assert len({id(work) for *_, work in seen}) == 3
    assert bench.store.requests == {"read": 1, "commit": 1}


@virtual_time
async def test_failing_members_do_not_take_the_others_with_them():
    bench, consumer = await contended()
    tasks = start(consumer, {"amount": 1}, {"bug": True}, {"amount": -5}, {"amount": 2**60}, {"amount": 2})
    ends = await asyncio.gather(*tasks, return_exceptions=True)
    assert kinds(ends) == [Processed, KeyError, Rejected, Rejected, Processed]
    assert await bench.total() == 3


@virtual_time
async def test_a_hanging_member_delays_the_others_by_one_turn():
    bench, consumer = await contended()
    began = bench.clock.monotonic()
    first, hanging, last = start(
        consumer, {"amount": 1}, {"amount": 10, "seconds": 60}, {"amount": 2}, retry_budget=210
    )
    assert [(await each).result for each in (first, last)] == [1, 3]
    assert bench.clock.monotonic() - began <= LONGEST_TURN + 5 * LATENCY
    assert (await hanging).result == 13


@virtual_time
async def test_a_member_that_lost_its_turn_commits_after_the_writes_that_it_read():
    bench, consumer = await contended()
    outcomes = await asyncio.gather(*start(consumer, {"amount": 1}, {"amount": 10, "seconds": 1}))
    assert [outcome.result for outcome in outcomes] == [1, 11]
    assert bench.store.requests == {"read": 1, "commit": 2}


@pytest.mark.parametrize("seconds", [0, 1], ids=["in its turn", "after losing its turn"])
@pytest.mark.parametrize(("earlier", "later", "outcome"), [(100, -100, Rejected), (-100, -100, Processed)])
@virtual_time
async def test_no_outcome_rests_on_the_writes_of_a_duplicate(earlier, later, outcome, seconds):
    """The first member is a copy, so the second must neither spend its deposit nor be refused for its withdrawal."""
    bench, consumer = await contended()
    await bench.consumer().consume(delivery({"amount": 1000}, message_id="funds"))
    await bench.consumer().consume(delivery({"amount": earlier}, message_id="g0"))
    await bench.memory.commit("1", [Upsert("account", {"total": 0 if earlier > 0 else 100})])
    ends = await asyncio.gather(*start(consumer, {"amount": earlier}, {"amount": later, "seconds": seconds}))
    assert kinds(ends) == [Duplicate, outcome]
    assert await bench.total() == 0


@virtual_time
async def test_a_copy_in_the_same_group_runs_no_handler():
    runs = []

    async def handler(message, work):
        runs.append(work.delivery.message_id)
        return await deposit(message, work)

    bench, consumer = await contended(handler)
    ends = await asyncio.gather(consumer.consume(delivery()), consumer.consume(delivery()))
    assert (kinds(ends), runs.count("m1"), await bench.total()) == ([Processed, Duplicate], 1, 5)


@pytest.mark.parametrize("cancelled", [0, 1, 2])
@pytest.mark.parametrize("after", [0, 0.5, 1, 1.2, 1.7], ids=lambda round_trips: f"after {round_trips} round trips")
@virtual_time
async def test_a_cancelled_member_does_not_cancel_the_others(cancelled, after):
    bench, consumer = await contended()
    tasks = start(consumer, *amounts(1, 2, 4))
    await asyncio.sleep(after * LATENCY)
    tasks.pop(cancelled).cancel()
    assert kinds(await asyncio.gather(*tasks)) == [Processed, Processed]
    assert len(bench.store.commits) == 1
    await asyncio.gather(*start(consumer, *amounts(1, 2, 4)))  # the broker redelivers
    assert await bench.total() == 7


@virtual_time
async def test_after_a_lost_response_every_member_reads_its_marker_and_none_runs_again():
    bench, consumer = await contended()
    bench.faults.on_commit = ["lose the answer"]
    outcomes = await asyncio.gather(*start(consumer, *amounts(1, 2, 4), retry_budget=5))
    assert outcomes == [Processed(1), Processed(3), Processed(7)]
    assert bench.store.requests == {"read": 1 + 3, "commit": 1}


@virtual_time
async def test_every_member_of_a_throttled_commit_waits():
    bench, consumer = await contended()
    bench.faults.on_commit = [TransientFailure("429", retry_after=2)]
    tasks = start(consumer, *amounts(1, 2, 4), retry_budget=30)
    await asyncio.sleep(1.9)
    assert len(bench.store.commits) == 1
    await asyncio.gather(*tasks)
    assert await bench.total() == 7


@virtual_time
async def test_only_the_first_writer_of_a_document_is_charged_with_its_conflict():
    """With no time for retries, a message survives five conflicts. Three members share twelve."""
    bench, consumer = await contended()
    conflicts, commit = iter(range(12)), bench.faults.commit

    async def conflicting(partition, operations):
        if next(conflicts, None) is not None:
            raise PreconditionFailed("changed", index=len(operations) - 1)
        return await commit(partition, operations)

    bench.faults.commit = conflicting
    assert kinds(await asyncio.gather(*start(consumer, *amounts(1, 2, 4)))) == [Processed] * 3


@virtual_time
async def test_find_sees_the_writes_of_earlier_members():
    async def handler(message, work):
        await deposit({"amount": 0}, work)
        found = [each["id"] for each in await work.find({"kind": "seat", "account": "1"})]
        if "free" in message:
            work.delete(message["free"])
        if "take" in message:
            work.create({"id": message["take"], "kind": "seat"})
        return found

    bench, consumer = await contended(handler)
    await bench.memory.commit("1", [Upsert("a", {"kind": "seat"})])
    outcomes = await asyncio.gather(*start(consumer, {"take": "b"}, {"free": "a"}, {"free": "b"}, {}))
    assert [outcome.result for outcome in outcomes] == [["a"], ["a", "b"], ["b"], []]
    assert len(bench.store.commits) == 1


@virtual_time
async def test_outgoing_messages_are_numbered_across_the_whole_commit():
    async def handler(message, work):
        await deposit(message, work)
        for part in "12" if message["amount"] else "":
            work.publish(OutboxMessage(destination="events", body=f"{work.delivery.message_id}-{part}".encode()))

    bench, consumer = await contended(handler, publishes=(EVENTS,))
    await asyncio.gather(*start(consumer, *amounts(1, 1)))
    numbered = sorted((each.sequence, each.message.body) for each in await unsent_in(bench.memory))
    assert numbered == [(0, b"g0-1"), (1, b"g0-2"), (2, b"g1-1"), (3, b"g1-2")]


@virtual_time
async def test_consumers_with_effects_read_only_committed_documents_and_commit_alone():
    bench, consumer = await contended(effects=(Effect(name="pay"),))
    await asyncio.gather(*start(consumer, *amounts(1, 2, 4), retry_budget=30))
    assert {len(operations) for operations in bench.store.commits} == {2}
    assert await bench.total() == 7


@virtual_time
async def test_a_handler_that_conflicts_with_itself_is_named_and_runs_a_bounded_number_of_times():
    runs = []

    async def handler(message, work):
        if not message.get("job"):
            return await deposit(message, work)
        runs.append(bench.clock.monotonic())
        job = await work.get("job")
        await bench.memory.commit("1", [Upsert("job", {"status": "running"})])
        work.replace(job | {"status": "done"})
        return await deposit(message, work)

    bench, consumer = await contended(handler)
    await bench.memory.commit("1", [Upsert("job", {"status": "queued"})])
    before, culprit, after = start(consumer, {"amount": 1}, {"amount": 8, "job": True}, {"amount": 2}, retry_budget=210)
    assert [(await each).result for each in (before, after)] == [1, 3]
    with pytest.raises(TransientFailure, match=r"on document job\..* the handler of add conflicts with itself"):
        await culprit
    assert len(runs) <= 50
    assert max(later - earlier for earlier, later in pairwise(runs)) <= 10 + LONGEST_TURN


async def seconds_beside_another_writer(process, seconds, interval):
    """Return when nine tenths of 100 slow deposits have ended, while another consumer changes the same account."""
    bench, ended = slow_bench(handler=deposit), []
    other, gaps = bench.consumer(name="other"), Random(1)  # noqa: S311

    async def write():
        for n in count():
            await other.consume(delivery({"amount": 0}, message_id=f"other-{n}"), retry_budget=210)
            await asyncio.sleep(interval * gaps.uniform(0.5, 1.5))

    def hook(event):
        if isinstance(event, DeliveryEnded):
            ended.append(bench.clock.monotonic())

    writer, began = asyncio.create_task(write()), bench.clock.monotonic()
    messages = [delivery({"amount": 1, "seconds": seconds}, message_id=f"m{n}") for n in range(100)]
    assert kinds(await process(bench.consumer(hook=hook, random=gaps.random), messages)) == [Processed] * 100
    writer.cancel()
    assert await bench.total() == 100
    return ended[89] - began


def as_batch(consumer, messages):
    return consumer.consume_all(messages, retry_budget=210)


@pytest.mark.parametrize(("seconds", "interval"), [(0.02, 0.1), (0.04, 0.15), (0.1, 2)])
@pytest.mark.parametrize(("process", "factor"), [(in_slots, 1.5), (as_batch, 4)], ids=["queue", "hub"])
@virtual_time
async def test_beside_another_writer_groups_are_little_slower_than_single_messages(process, factor, seconds, interval):
    one_at_a_time = await seconds_beside_another_writer(partial(in_slots, slots=1), seconds, interval)
    assert await seconds_beside_another_writer(process, seconds, interval) <= factor * one_at_a_time


@virtual_time
async def test_a_group_shrinks_after_a_lost_commit_and_grows_again():
    bench = slow_bench(handler=deposit)
    bench.faults.on_commit = [PreconditionFailed("changed", index=40)]
    consumer = bench.consumer()
    for batch in range(4):
        await consumer.consume_all(
            [delivery({"amount": 1, "seconds": 0.001}, message_id=f"{batch}-{n}") for n in range(40)]
        )
    assert [len(operations) - 1 for operations in bench.store.commits] == [40, 10, 12, 15, 3, 24, 16, 38, 2, 40]


@pytest.mark.parametrize(("seconds", "requests"), [(0.005, 0.5), (0.04, 0.5), (0.2, 1.2)])
@virtual_time
async def test_slow_handlers_on_a_busy_key_share_requests_as_far_as_a_turn_allows(seconds, requests):
    bench = slow_bench(handler=deposit)
    await in_slots(
        bench.consumer(), [delivery({"amount": 1, "seconds": seconds}, message_id=f"m{n}") for n in range(300)]
    )
    assert bench.store.requests.total() <= requests * 300


@pytest.mark.parametrize(
    "ids",
    [[*range(50), *range(50)], [n // 2 for n in range(100)], [n % 25 for n in range(100)]],
    ids=["behind all originals", "behind their original", "three of each"],
)
@virtual_time
async def test_copies_of_waiting_requests_cost_no_more_than_new_requests(ids):
    """HTTP routes have no marker cache. Only the first of the copies runs its handler."""

    async def burst(ids):
        runs = []

        async def handler(message, work):
            runs.append(message)
            return await deposit(message, work)

        bench, consumer = await contended(handler)
        runs.clear()
        began, body = bench.clock.monotonic(), {"amount": 1, "seconds": 0.05}
        await asyncio.gather(*(consumer.consume(delivery(body, message_id=f"r{id}"), retry_budget=210) for id in ids))
        assert await bench.total() == len(runs) == len(set(ids))
        return bench.clock.monotonic() - began

    assert await burst(ids) <= await burst(range(100))


@virtual_time
async def test_after_one_duplicate_the_other_members_of_its_group_read_their_markers():
    bench, consumer = await contended()
    await asyncio.gather(*start(consumer, *amounts(1, 2, 4)))
    bench.store.requests.clear()
    assert kinds(await asyncio.gather(*start(consumer, *amounts(1, 2, 4)))) == [Duplicate] * 3
    assert bench.store.requests == {"read": 1 + 3, "commit": 1}


async def report(message, work):
    """Deposit, or copy the account's total into another document without guarding the account."""
    if "report" not in message:
        return await deposit(message, work)
    total = (await work.get("account"))["total"]
    await asyncio.sleep(message["report"])
    work.upsert({"id": "report", "total": total})
    return total


@pytest.mark.parametrize("commit_seconds", [0, 2], ids=["before it ends", "after it has ended"])
@virtual_time
async def test_a_member_that_lost_its_turn_does_not_commit_if_its_group_fails(commit_seconds):
    async def throttled():
        await asyncio.sleep(commit_seconds)
        raise TransientFailure("429")

    bench, consumer = await contended(report)
    bench.faults.on_commit = [throttled]
    ends = await asyncio.gather(*start(consumer, {"amount": 1}, {"report": 1}), return_exceptions=True)
    assert kinds(ends) == [TransientFailure, Processed]
    assert ends[1].result == await bench.total() == 0


@virtual_time
async def test_a_member_that_is_cancelled_just_as_its_turn_arrives_passes_the_turn_on():
    async def handler(message, work):
        result = await deposit(message, work)
        if message["amount"] == 1:  # the cancellation follows the end of this turn, before the next member has woken
            asyncio.get_running_loop().call_soon(tasks[1].cancel)
        return result

    bench, consumer = await contended(handler)
    tasks = start(consumer, *amounts(1, 2, 4))
    assert await asyncio.gather(tasks[0], tasks[2]) == [Processed(1), Processed(5)]
    assert tasks[1].cancelled()
    assert len(bench.store.commits) == 1
