"""A look-up that finds nothing counts only once the failed call can no longer be in progress."""

import asyncio
from contextlib import suppress
from dataclasses import replace
from datetime import timedelta

import pytest

from shared.idempotency import Processed, Refused, TransientFailure, reconcile
from tests.support.counter import delivery
from tests.support.effect_bench import EffectBench, LoopClock, ending, virtual_time
from tests.support.payments import WorkerDied

DAY = timedelta(days=1)
DEADLINE = timedelta(minutes=5)
"""Longer than a lease and the clock skew, so that waiting for the claim is not enough."""


def lands_after(bench, seconds, failure, *, fails_after=0):
    async def charge(key):
        bench.done.append("ch")
        await asyncio.sleep(fails_after)
        asyncio.get_running_loop().call_later(seconds, bench.by_key.update, {key: "ch"})
        raise failure

    return lambda _, work: work.effect("charge", charge, request=1)


async def sold_out(_, work):
    return "refund" if await work.completed_effect("charge") else "nothing to refund"


async def skips(_, work):
    return None


@pytest.mark.parametrize("honoured", [timedelta(), DAY])
@pytest.mark.parametrize("failure", [TransientFailure("504"), ConnectionError()], ids=repr)
@virtual_time
async def test_the_same_delivery_waits_before_it_commits(honoured, failure):
    bench = EffectBench()

    async def order(message, work):
        with suppress(Exception):
            return await lands_after(bench, 29, failure, fails_after=20)(message, work)

    consumer = bench.running(order, look_up=bench.look_up, keys_honoured_for=honoured)
    assert (await consumer.consume(delivery()), bench.done) == (Processed("ch"), ["ch"])
    assert bench.clock.monotonic() == pytest.approx(50, abs=1)


@pytest.mark.parametrize("failure", [TransientFailure("504"), WorkerDied()], ids=repr)
@pytest.mark.parametrize(("handler", "end"), [(sold_out, "Processed"), (skips, "Unaccounted")])
@virtual_time
async def test_another_worker_waits_even_if_its_clock_is_ahead(failure, handler, end):
    bench = EffectBench()
    running = lambda handler: bench.running(handler, look_up=bench.look_up, keys_honoured_for=DAY, deadline=DEADLINE)  # noqa: E731
    with pytest.raises(type(failure)):
        await running(lands_after(bench, 299, failure, fails_after=9)).consume(delivery(), retry_budget=0)
    outcome = await replace(running(handler), clock=LoopClock(skew=60)).consume(delivery(attempt=2), retry_budget=200)
    assert ending(outcome) == end
    assert outcome != Processed("nothing to refund")


@virtual_time
async def test_a_provider_that_ignores_keys_is_not_called_twice_after_a_crash():
    bench = EffectBench()
    consumer = bench.running(lands_after(bench, 299, WorkerDied()), look_up=bench.look_up, deadline=DEADLINE)
    with pytest.raises(WorkerDied):
        await consumer.consume(delivery())
    assert (await consumer.consume(delivery(attempt=2), retry_budget=200), bench.done) == (Processed("ch"), ["ch"])


@virtual_time
async def test_interrupted_deliveries_do_not_start_the_wait_again():
    bench = EffectBench()
    with pytest.raises(WorkerDied):
        await bench.running(lands_after(bench, 9999, WorkerDied())).consume(delivery())
    consumer, outcome = bench.running(sold_out, look_up=bench.look_up, deadline=DEADLINE), None
    for attempt in range(2, 6):
        await asyncio.sleep(100)
        with suppress(TimeoutError):
            outcome = outcome or await asyncio.wait_for(consumer.consume(delivery(attempt=attempt)), 15)
    assert outcome == Processed("nothing to refund")


@pytest.mark.parametrize("failure", [TransientFailure("504"), WorkerDied()], ids=repr)
@pytest.mark.parametrize(("seconds", "states"), [(299, ["done"]), (9999, [])])
@virtual_time
async def test_reconciliation_keeps_a_call_that_may_be_in_progress(failure, seconds, states):
    bench = EffectBench()
    consumer = bench.running(lands_after(bench, seconds, failure), look_up=bench.look_up, deadline=DEADLINE)
    with pytest.raises(type(failure)):
        await consumer.consume(delivery(), retry_budget=0)
    for expected in (["in-doubt"], states):
        await asyncio.sleep(200)
        await reconcile(bench.memory, [consumer])
        assert [step.state for claim in await bench.listed() for step in claim.steps] == expected


@pytest.mark.parametrize("when", ["before", "after"])
@virtual_time
async def test_nothing_waits_if_the_call_is_found_or_can_be_repeated_under_its_key(when):
    bench = EffectBench()
    charge = bench.call("ch", **{when: [TransientFailure("504")]})
    consumer = bench.running(
        lambda message, work: work.effect("charge", charge, request=message),
        look_up=bench.look_up,
        keys_honoured_for=DAY,
    )
    assert (await consumer.consume(delivery()), bench.done) == (Processed("ch"), ["ch"])
    assert bench.clock.monotonic() < 5


@pytest.mark.parametrize(("seconds", "end"), [(29, "Processed"), (9999, "Refused")])
@virtual_time
async def test_a_refused_repetition_is_decided_by_a_look_up(seconds, end):
    bench = EffectBench()

    async def charge(key):
        if bench.done:
            raise Refused("declined, or the key is in use")
        bench.done.append("ch")
        asyncio.get_running_loop().call_later(seconds, bench.by_key.update, {key: "ch"})
        raise TransientFailure("504")

    async def order(_, work):
        return await work.effect("charge", charge, request=1)

    consumer = bench.running(order, look_up=bench.look_up, keys_honoured_for=DAY)
    assert (ending(await consumer.consume(delivery())), await bench.listed()) == (end, [])


@virtual_time
async def test_a_crash_in_a_repetition_does_not_leave_the_first_calls_end():
    bench = EffectBench()
    declared = {"look_up": bench.look_up, "keys_honoured_for": DAY, "deadline": DEADLINE}
    with pytest.raises(TransientFailure):
        await bench.running(lands_after(bench, 9999, TransientFailure("504")), **declared).consume(
            delivery(), retry_budget=0
        )
    await asyncio.sleep(200)
    with pytest.raises(WorkerDied):
        await bench.running(lands_after(bench, 299, WorkerDied()), **declared).consume(
            delivery(attempt=2), retry_budget=200
        )
    assert await bench.running(sold_out, **declared).consume(delivery(attempt=3), retry_budget=200) == Processed(
        "refund"
    )
