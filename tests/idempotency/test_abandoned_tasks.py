"""A task that fails after its caller has stopped waiting does not make asyncio log "never retrieved"."""

import asyncio
from contextlib import suppress

import pytest

from shared.idempotency import TransientFailure, reconcile
from shared.stores.late import LateStore
from tests.idempotency.slow_store import LATENCY, slow_bench
from tests.support.counter import delivery, spread
from tests.support.effect_bench import EffectBench, run_virtually
from tests.support.watched_loop import WatchedLoop


async def cancel_during_its_request(call):
    task = asyncio.create_task(call)
    await asyncio.sleep(LATENCY / 4)
    assert task.cancel()
    await asyncio.sleep(1)
    assert task.cancelled()


async def fails_when_cancelled(key):
    """Some clients replace a cancellation with an exception of their own."""
    try:
        await asyncio.sleep(3600)
    except asyncio.CancelledError:
        raise ConnectionError("The request was aborted.") from None


async def charge(message, work):
    await work.effect("charge", fails_when_cancelled, request=message)


async def shared_read():
    bench = slow_bench()
    bench.faults.on_read = [TransientFailure("throttled")]
    await cancel_during_its_request(bench.consumer().consume_all(spread(2)))
    assert not bench.faults.on_read


async def opening_of_a_store():
    async def open_store():
        await asyncio.sleep(LATENCY)
        raise TransientFailure("down")

    await cancel_during_its_request(LateStore(open_store, "account").read("1", "a"))


async def external_call():
    with pytest.raises(TransientFailure, match="did not respond"):
        await EffectBench().running(charge).consume(delivery(), retry_budget=0)


async def look_up():
    async def unreachable(key):
        raise TransientFailure("down")

    async def handler(message, work):
        await work.effect("charge", unreachable, request=message)

    bench = EffectBench()
    consumer = bench.running(handler, look_up=fails_when_cancelled)
    with suppress(TransientFailure):
        await consumer.consume(delivery(), retry_budget=0)
    await asyncio.sleep(600)
    await reconcile(bench.memory, [consumer])


@pytest.mark.parametrize("scenario", [shared_read, opening_of_a_store, external_call, look_up])
def test_the_failure_of_an_abandoned_task_is_retrieved(scenario):
    loop = WatchedLoop()
    run_virtually(scenario(), loop)
    loop.require_retrieved()
