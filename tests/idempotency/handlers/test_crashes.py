"""Tests that a message that kills the worker is rejected, and that no other message is."""

import asyncio
import random
from contextlib import suppress
from dataclasses import replace
from datetime import timedelta

import pytest

from shared.idempotency import (
    Effect,
    Processed,
    Reason,
    Refused,
    Rejected,
    Retrying,
    SessionSettings,
    State,
    TransientFailure,
    UnitOfWork,
)
from tests.idempotency.slow_store import MortalProcess, slow_bench
from tests.support.consumers import latest_state_consumer
from tests.support.counter import add, delivery, kinds, parse
from tests.support.effect_bench import virtual_time


class Worker(MortalProcess):
    def __init__(self, bench, **options):
        super().__init__(bench.store)
        self.consumer = bench.consumer(store=self, handler=self.handle, counts_crashes=True, **options)

    async def handle(self, message, work):
        if self.consumer.effects:
            await work.effect("pay", lambda key: asyncio.sleep(0), request=message)
        await asyncio.sleep(message["seconds"])
        if message.get("refused"):
            raise Refused("The order is too large.")
        if message.get("fatal"):
            self.die()
            await asyncio.sleep(0)
        return await add({"amount": 1}, work)

    async def invoke(self, call):
        """Return the result of an invocation, or None if it failed or the worker died."""
        task = asyncio.ensure_future(call)
        self.invocations.append(task)
        await asyncio.wait({task})
        return None if task.cancelled() or task.exception() else task.result()


def messages(count, fatal, seconds=1.0):
    bodies = [{"seconds": 0.5, "fatal": True} if n in fatal else {"seconds": seconds} for n in range(count)]
    return [delivery(body, message_id=f"m{n}", account=str(n)) for n, body in enumerate(bodies)]


async def run_queue(bench, sent, instances, seed, **options):
    """Deliver each message up to ten times. Return the outcomes, with None for a dead letter, and the crash count."""
    chance, workers = random.Random(seed), [Worker(bench, **options) for _ in range(instances)]  # noqa: S311
    everyone = list(workers)

    async def deliver(message):
        for attempt in range(1, 11):
            await asyncio.sleep(2 + chance.random() / 10)
            if workers[instance := chance.randrange(instances)].is_dead:
                workers[instance] = Worker(bench, **options)
                everyone.append(workers[instance])
            worker = workers[instance]
            if outcome := await worker.invoke(
                worker.consumer.consume(replace(message, attempt=attempt), retry_budget=210)
            ):
                return outcome
        return None

    outcomes = await asyncio.gather(*map(deliver, sent))
    return outcomes, sum(worker.is_dead for worker in everyone)


@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize("instances", [1, 3])
@pytest.mark.parametrize("fatal", [{3}, {0, 7, 15}])
@pytest.mark.parametrize(
    "options",
    [{}, {"sessions": SessionSettings(10)}, {"effects": (Effect(name="pay", keys_honoured_for=timedelta(days=1)),)}],
)
@virtual_time
async def test_a_fatal_message_is_rejected_and_its_neighbours_are_applied_once(options, fatal, instances, seed):
    bench = slow_bench()
    outcomes, crashes = await run_queue(bench, messages(16, fatal), instances, seed, **options)
    for number, outcome in enumerate(outcomes):
        assert await bench.total(str(number)) == (number not in fatal)
        if number in fatal:
            assert outcome.reason is Reason.FAILED
            assert "Three workers ended while this message was running" in outcome.description
    assert crashes <= 4 * len(fatal)


@pytest.mark.parametrize("seconds", [30, 200])
@pytest.mark.parametrize("fatal", [0, 8, 15])
@virtual_time
async def test_slow_neighbours_of_a_fatal_message_are_not_rejected(fatal, seconds):
    outcomes, _ = await run_queue(slow_bench(), messages(16, {fatal}, seconds), 1, 0)
    assert kinds(outcomes) == [Rejected if n == fatal else Processed for n in range(16)]


async def crash_twice(bench, sent):
    for attempt in (2, 3):
        victim = Worker(bench)
        asyncio.get_running_loop().call_later(200, victim.die)
        await asyncio.gather(*(victim.invoke(victim.consumer.consume(replace(each, attempt=attempt))) for each in sent))


@virtual_time
async def test_a_suspect_gets_its_turn_although_other_redeliveries_never_stop():
    bench, (suspect,) = slow_bench(), messages(1, (), seconds=300)
    await crash_twice(bench, [suspect])
    consumer, others = Worker(bench).consumer, []
    running = asyncio.create_task(consumer.consume(replace(suspect, attempt=4)))
    for n in range(25):
        other = delivery({"seconds": 30}, message_id=f"other-{n}", account=f"other-{n}", attempt=2)
        others.append(asyncio.create_task(consumer.consume(other)))
        await asyncio.sleep(19)
    assert running.done()
    assert set(kinds(await asyncio.gather(running, *others))) == {Processed}


@virtual_time
async def test_a_suspect_stops_waiting_for_its_turn_before_the_hosts_timeout():
    bench, sent = slow_bench(), messages(2, (), seconds=1000)
    await crash_twice(bench, sent)
    running = asyncio.create_task(Worker(bench).consumer.consume(replace(sent[0], attempt=4)))
    await asyncio.sleep(1)
    started = bench.clock.monotonic()
    with pytest.raises(TransientFailure, match="waited to run alone"):
        await Worker(bench, invocation_limit=290).consumer.consume(replace(sent[1], attempt=4))
    assert bench.clock.monotonic() - started == pytest.approx(290, abs=0.1)
    assert isinstance(await running, Processed)


@pytest.mark.parametrize("options", [{}, {"effects": (Effect(name="pay", keys_honoured_for=timedelta(days=1)),)}])
@virtual_time
async def test_a_fatal_session_message_is_rejected_although_its_delivery_count_never_rises(options):
    bench, crashes = slow_bench(), 0
    worker = Worker(bench, sessions=SessionSettings(10), **options)
    left = [replace(each, session_id=each.partition_key, enqueued_at=bench.clock.now()) for each in messages(16, {3})]
    while left:
        outcomes = await asyncio.gather(
            *(worker.invoke(worker.consumer.consume(each, retry_budget=210)) for each in left)
        )
        left = [each for each, outcome in zip(left, outcomes, strict=True) if outcome is None]
        crashes, worker = crashes + worker.is_dead, Worker(bench, sessions=SessionSettings(10), **options)
        assert crashes <= 4
    assert [await bench.total(str(n)) for n in range(16)] == [n != 3 for n in range(16)]


@virtual_time
async def test_only_the_start_of_a_session_backlog_is_recorded():
    bench = slow_bench()
    sent = [replace(each, session_id="s", enqueued_at=bench.clock.now()) for each in messages(100, (), seconds=0)]
    await asyncio.sleep(1)
    consumer = Worker(bench).consumer
    for each in sent:
        await consumer.consume(each)
    assert len(records_in(bench)) == 2 * 64


async def process_batch(worker, batch, attempt):
    async with worker.consumer.crashes.first_batch("0") as first:
        attempt = max(attempt, 2) if first.follows_a_crash else attempt
        outcomes = await worker.consumer.consume_all([replace(each, attempt=attempt) for each in batch])
        first.had_new_events = Processed in kinds(outcomes)
        return outcomes


@pytest.mark.parametrize("host_restarts", [False, True])
@pytest.mark.parametrize("keys", [1, 7])
@pytest.mark.parametrize("behind", [0, 2], ids=["checkpoint up to date", "checkpoint two batches behind"])
@virtual_time
async def test_a_fatal_event_is_rejected_even_if_the_hosts_retry_count_restarts(host_restarts, keys, behind):
    bench, crashes, attempt = slow_bench(), 0, 1
    batch = [replace(each, partition_key=str(n % keys)) for n, each in enumerate(messages(7, {3}))]
    earlier = [[delivery({"seconds": 0}, message_id=f"old-{n}", account="old")] for n in range(behind)]
    while True:
        worker = Worker(bench, stream=True)
        for old in earlier if host_restarts or not crashes else ():
            await process_batch(worker, old, 1)
        if outcomes := await worker.invoke(process_batch(worker, batch, attempt)):
            break
        crashes, attempt = crashes + 1, 1 if host_restarts else attempt + 1
        assert crashes <= 5
    assert [number for number, outcome in enumerate(outcomes) if isinstance(outcome, Rejected)] == [3]
    assert sum([await bench.total(str(key)) for key in range(keys)]) == 6


BY_PROPERTY = {
    "identity": lambda each: each.properties["type"],
    "parse": lambda each: parse(each) | {each.properties["type"]: True},
}
"""The options of a consumer whose messages differ only in a property, which also says what their handler does."""


def look_alike(type, **fields):
    return replace(delivery({"seconds": 0.5}), properties={"type": type}, **fields)


async def read_look_alikes(types):
    """Give a hub's batch to new workers until one survives it. Return the outcomes and the number of crashes."""
    bench = slow_bench()
    batch = [look_alike(type, message_id=None, system_properties={"SequenceNumber": n}) for n, type in enumerate(types)]

    for crashes in range(20):
        worker = Worker(bench, stream=True, **BY_PROPERTY)
        if outcomes := await worker.invoke(process_batch(worker, batch, 1)):
            return outcomes, crashes
    return [], 20


@pytest.mark.parametrize("types", [["refused", "fatal"], ["fatal"] * 5], ids=["beside its twin", "in five copies"])
@virtual_time
async def test_a_fatal_event_is_rejected_as_soon_among_events_with_its_body(types):
    outcomes, crashes = await read_look_alikes(types)
    assert crashes <= 5
    assert "Three workers ended" in outcomes[-1].description


@virtual_time
async def test_a_message_is_not_rejected_for_the_crashes_of_another_with_its_id_and_body():
    bench = slow_bench()
    await run_queue(bench, [look_alike("fatal")], 1, 0, **BY_PROPERTY)

    consumer = Worker(bench, **BY_PROPERTY).consumer
    assert isinstance(await consumer.consume(look_alike("healthy", attempt=2)), Processed)


@virtual_time
async def test_an_event_that_kills_a_latest_state_consumer_is_rejected():
    bench, crashes = slow_bench(), 0
    while True:
        worker = Worker(bench)

        def state(message, worker=worker):
            if message.get("fatal"):
                worker.die()
            return State({"id": "state"}, 1)

        consumer = latest_state_consumer(
            name="prices",
            parse=parse,
            partition=lambda each: each.partition_key,
            state=state,
            store=worker,
            clock=bench.clock,
            counts_crashes=True,
        )
        batch = [replace(each, attempt=crashes + 1) for each in messages(3, {1})]
        if outcomes := await worker.invoke(consumer.consume_all(batch)):
            break
        crashes += 1
    assert (isinstance(outcomes[1], Rejected), kinds(outcomes).count(Rejected), crashes) == (True, 1, 4)


@virtual_time
async def test_only_a_redelivery_that_runs_its_handler_costs_more_requests():
    bench = slow_bench(handler=lambda message, work: asyncio.sleep(0))
    consumer = bench.consumer(counts_crashes=True)
    for message, requests in [
        (delivery(), {"commit": 1}),
        (delivery(attempt=2), {"read": 1}),
        (delivery(message_id="m2", attempt=9), {"read": 1, "commit": 3}),
    ]:
        bench.store.requests.clear()
        assert not isinstance(await consumer.consume(message), Rejected)
        assert bench.store.requests == requests


@virtual_time
async def test_only_the_first_batch_of_a_hub_partition_is_recorded():
    bench = slow_bench()
    worker = Worker(bench)
    for number, commits in enumerate([3, 1, 1]):
        bench.store.requests.clear()
        await process_batch(worker, [delivery({"seconds": 0}, message_id=f"m{number}")], 1)
        assert bench.store.requests["commit"] == commits


def records_in(bench):
    return [each for commit in bench.store.commits for each in commit if each.id.startswith("marker-attempts-")]


@virtual_time
async def test_an_ordinary_failure_is_recorded_once_in_each_process_and_is_no_crash():
    async def failing(message, work):
        raise TransientFailure("later")

    bench = slow_bench(handler=failing)
    for process in range(1, 6):
        consumer = bench.consumer(counts_crashes=True)
        for attempt in (2, 3):
            with pytest.raises(TransientFailure):
                await consumer.consume(delivery(attempt=attempt), retry_budget=1)
        assert len(records_in(bench)) == 2 * process  # one create and one delete
    assert bench.clock.monotonic() < 10


@virtual_time
async def test_runs_that_are_alive_in_other_instances_are_no_crashes():
    bench, (slow,) = slow_bench(), messages(1, (), seconds=1000)
    runs = []
    for attempt in range(2, 8):
        runs.append(asyncio.create_task(Worker(bench).consumer.consume(replace(slow, attempt=attempt))))
        await asyncio.sleep(100)
    assert Rejected not in kinds(await asyncio.gather(*runs))
    assert await bench.total("0") == 1


@virtual_time
async def test_a_record_that_an_outage_kept_from_being_removed_is_no_crash():
    async def handler(message, work):
        bench.faults.on_commit = [TransientFailure("down")] * 3
        raise TransientFailure("later")

    bench = slow_bench(handler=handler)
    for attempt in range(2, 8):
        with pytest.raises(TransientFailure, match="later"):
            await bench.consumer(counts_crashes=True).consume(delivery(attempt=attempt), retry_budget=0)
        await asyncio.sleep(10)


@virtual_time
async def test_records_expire_and_stay_out_of_the_apps_partitions_and_a_resubmitted_message_starts_again():
    bench, (fatal,) = slow_bench(), messages(1, {0})
    await run_queue(bench, [fatal], 1, 0)
    waits = [(each.delay, str(each.cause)[-2]) for each in bench.events if isinstance(each, Retrying)]
    assert waits == [(10, "1"), (20, "2"), (30, "3")]
    (id,) = {each.id for each in records_in(bench)}
    assert await UnitOfWork(bench.memory, id).find() == []
    assert (await bench.memory.read(id, id)).body["type"] == "attemptRecords"
    fixed = bench.consumer(handler=lambda message, work: asyncio.sleep(0), counts_crashes=True)
    assert isinstance(await fixed.consume(replace(fatal, attempt=2, enqueued_at=bench.clock.now())), Processed)
    await asyncio.sleep(8 * 86_400)
    assert await bench.memory.read(id, id) is None


@virtual_time
async def test_a_hanging_suspect_does_not_stop_other_redeliveries():
    bench, (suspect,) = slow_bench(), messages(1, (), seconds=1000)
    victim = Worker(bench)
    asyncio.get_running_loop().call_later(1, victim.die)
    await victim.invoke(victim.consumer.consume(replace(suspect, attempt=2)))
    worker = Worker(bench)
    running = asyncio.create_task(worker.consumer.consume(replace(suspect, attempt=3)))
    await asyncio.sleep(20)
    await worker.consumer.consume(delivery({"seconds": 0}, attempt=2))
    assert bench.clock.monotonic() < 150
    running.cancel()
    with suppress(asyncio.CancelledError):
        await running


@virtual_time
async def test_a_container_that_refuses_the_record_does_not_stop_the_message():
    bench = slow_bench()
    bench.faults.on_commit = [ValueError("The document carries another value than its partition.")]
    assert isinstance(await bench.consumer(counts_crashes=True).consume(delivery(attempt=2), retry_budget=0), Processed)


@virtual_time
async def test_an_outage_while_the_record_is_written_is_retried_as_an_outage():
    bench = slow_bench()
    bench.faults.on_commit = [TransientFailure("throttled")]
    with pytest.raises(TransientFailure, match="throttled"):
        await bench.consumer(counts_crashes=True).consume(delivery(attempt=2), retry_budget=0)
