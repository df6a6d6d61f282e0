"""Tests that a handler that hangs or exits is an ordinary failure, and that the log says where it was waiting."""

import asyncio
import sys
from contextlib import suppress
from datetime import timedelta

import pytest

from shared.idempotency import Busy, Duplicate, Effect, Processed, Rejected, StillRunning, TransientFailure
from shared.idempotency.errors import HandlerTimeout
from shared.telemetry.ends import text_of
from tests.idempotency.slow_store import slow_bench
from tests.support.counter import add, delivery, kinds, many
from tests.support.effect_bench import virtual_time

LIMIT = 1740.0


async def geocode():
    await asyncio.Event().wait()


async def handler(message, work):
    if message.get("hangs"):
        await geocode()
    await asyncio.sleep(message.get("seconds", 0))
    return await add({"amount": 1}, work)


def hanging(**changes):
    return delivery({"hangs": True}, **{"message_id": "hangs"} | changes)


@pytest.mark.parametrize("timeout", [5, timedelta(seconds=5)])
@virtual_time
async def test_a_timeout_is_retried_like_any_exception_and_names_where_the_handler_waited(timeout):
    bench = slow_bench(handler=handler)
    consumer = bench.consumer(timeout=timeout, transient=(TimeoutError,))
    with pytest.raises(HandlerTimeout) as raised:
        await consumer.consume(hanging(), retry_budget=210)
    assert f"after 5 s. It was waiting in {__name__}.geocode, line" in text_of(raised.value)
    assert asyncio.current_task().cancelling() == 0
    await consumer.consume(delivery())
    with suppress(HandlerTimeout):
        await consumer.consume(hanging(attempt=2), retry_budget=210)
    assert f"{__name__}.geocode" in (await consumer.consume(hanging(attempt=3), retry_budget=210)).description


@pytest.mark.parametrize("awaits_cancelled_task", [False, True])
@virtual_time
async def test_a_cancellation_that_a_failed_task_group_left_counted_does_not_end_the_invocation(awaits_cancelled_task):
    """Python 3.12 leaves one. The first run imitates that on any version."""
    runs = []

    async def flaky(message, work):
        runs.append(message)
        if len(runs) == 1:
            asyncio.current_task().cancel()
            with suppress(asyncio.CancelledError):
                await asyncio.sleep(0)
            raise ConnectionError
        if len(runs) == 2:
            task = asyncio.create_task(geocode())
            if awaits_cancelled_task:
                task.cancel()
            await task

    invocation = asyncio.create_task(slow_bench(handler=flaky).consumer(timeout=5).consume(delivery()))
    await asyncio.wait({invocation})
    assert (invocation.cancelled(), len(runs)) == (False, 3)


@virtual_time
async def test_a_long_run_is_reported_while_it_runs_and_ends_before_the_hosts_timeout():
    bench = slow_bench(handler=handler)
    with pytest.raises(HandlerTimeout):
        await bench.consumer(invocation_limit=LIMIT).consume(hanging(), retry_budget=210)
    assert bench.clock.monotonic() == pytest.approx(LIMIT, abs=0.1)
    reports = [event for event in bench.events if isinstance(event, StillRunning)]
    assert [each.seconds for each in reports] == [60, 120, 240, 480, 960]
    assert reports[0].waiting_at.startswith(f"{__name__}.geocode, line")


@virtual_time
async def test_the_deadline_counts_from_the_start_of_the_invocation_and_also_ends_retries():
    async def unavailable(message, work):
        raise TransientFailure("later")

    bench = slow_bench()
    await asyncio.sleep(100)
    with pytest.raises(TransientFailure):
        await bench.consumer(handler=unavailable, invocation_limit=120).consume(delivery(), retry_budget=210, started=0)
    assert 110 <= bench.clock.monotonic() <= 120.1


@virtual_time
async def test_a_batch_that_runs_out_of_time_blames_no_quick_event():
    bench = slow_bench(handler=handler)
    consumer, outcomes, invocations = bench.consumer(invocation_limit=LIMIT, stream=True), None, 0
    while outcomes is None:
        invocations += 1
        batch = [delivery({"seconds": 400}, message_id=f"m{n}", attempt=invocations) for n in range(20)]
        with suppress(TransientFailure):
            outcomes = await consumer.consume_all(batch)
    assert Rejected not in kinds(outcomes)
    assert (invocations, await bench.total()) == (5, 20)


@pytest.mark.parametrize(("hangs", "restarts"), [(1, False), (1, True), (3, False)])
@virtual_time
async def test_hanging_events_do_not_stop_their_hub_partition_for_good(hangs, restarts):
    bench = slow_bench(handler=handler)
    consumer, outcomes, attempt = None, None, 0
    while outcomes is None:
        assert bench.clock.monotonic() < (hangs + 2) * 3600
        if consumer is None or (restarts and attempt == 2):
            consumer, attempt = bench.consumer(invocation_limit=LIMIT, stream=True), 0
        attempt += 1
        first, last = many(2, attempt=attempt)
        stuck = [hanging(message_id=f"hangs-{n}", attempt=attempt) for n in range(hangs)]
        with suppress(TransientFailure, HandlerTimeout):
            outcomes = await consumer.consume_all([first, *stuck, last])
    assert kinds(outcomes[1:]) == [Rejected] * hangs + [Processed]
    assert await bench.total() == 2

    rejected_at = bench.clock.monotonic()
    with suppress(TransientFailure, HandlerTimeout):
        await consumer.consume_all([hanging(message_id="hangs-0")])
    assert bench.clock.monotonic() > rejected_at + 60, "an event that is read again, and not retried, runs again"


@virtual_time
async def test_a_redelivery_of_a_running_message_starts_no_second_run():
    runs = []

    async def counted(message, work):
        runs.append(work.delivery.attempt)
        return await handler(message, work)

    bench = slow_bench(handler=counted)
    consumer = bench.consumer(counts_crashes=True)
    first = asyncio.create_task(consumer.consume(delivery({"seconds": 600})))
    await asyncio.sleep(300)
    assert isinstance(await consumer.consume(delivery({"seconds": 600}, attempt=2), retry_budget=210), Busy)
    assert (await consumer.consume(delivery({"seconds": 600}, attempt=3), retry_budget=210)).result == (
        await first
    ).result
    assert runs == [1]


@virtual_time
async def test_a_producers_copy_of_a_running_message_is_not_taken_for_a_redelivery():
    consumer = slow_bench(handler=handler).consumer(counts_crashes=True)
    first = asyncio.create_task(consumer.consume(delivery({"seconds": 2})))
    await asyncio.sleep(1)
    assert kinds([await consumer.consume(delivery({"seconds": 2}), retry_budget=0), await first]) == [
        Duplicate,
        Processed,
    ]


@virtual_time
async def test_a_timeout_does_not_interrupt_an_external_call():
    calls = []

    async def pay(key):
        await asyncio.sleep(8)
        calls.append(key)

    async def paying(message, work):
        await work.effect("pay", pay, request=message)

    bench = slow_bench(handler=paying)
    outcome = await bench.consumer(timeout=5, effects=(Effect(name="pay"),)).consume(delivery())
    assert (type(outcome), len(calls)) == (Processed, 1)


@virtual_time
async def test_a_cancellation_that_coincides_with_the_timeout_is_not_swallowed():
    async def cancelled_too(message, work):
        response = asyncio.get_running_loop().create_future()
        response.add_done_callback(lambda _: task.cancel())  # this runs before the timeout has woken the handler
        await response

    consumer = slow_bench(handler=cancelled_too).consumer(timeout=5)
    task = asyncio.create_task(consumer.consume(hanging(), retry_budget=0))
    await asyncio.wait([task])
    assert task.cancelled()


@virtual_time
async def test_cancelling_an_invocation_is_no_timeout():
    task = asyncio.create_task(slow_bench(handler=handler).consumer(timeout=5).consume(hanging()))
    await asyncio.sleep(1)
    task.cancel()
    await asyncio.wait({task})
    assert task.cancelled()


async def exiting_handler(message, work):
    sys.exit(0)


async def exiting_call(message, work):
    async def call(key):
        sys.exit(0)

    await work.effect("pay", call, request=message)


@pytest.mark.parametrize(
    "changes",
    [
        {"handler": exiting_handler},
        {"handler": exiting_call, "effects": (Effect(name="pay"),)},
        {"parse": lambda _: sys.exit(0)},
        {"partition": lambda _: sys.exit(0)},
    ],
    ids=["handler", "effect", "parse", "partition"],
)
async def test_system_exit_is_an_ordinary_failure(inbox, changes):
    with pytest.raises(RuntimeError, match="SystemExit"):
        await inbox.consumer(**changes).consume(delivery(), retry_budget=0)


@pytest.mark.parametrize("timeout", [0, -1, timedelta(), float("nan"), "30", True])
def test_an_invalid_timeout_is_refused(inbox, timeout):
    with pytest.raises(ValueError, match="timeout="):
        inbox.consumer(timeout=timeout)
