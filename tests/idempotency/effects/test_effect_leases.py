"""The timing of claims: renewal, expiry, release and takeover."""

import asyncio
from contextlib import suppress
from datetime import timedelta

import pytest

from shared.idempotency import Done, Processed, TransientFailure, reconcile, resolve_effect
from tests.support.counter import delivery
from tests.support.effect_bench import EffectBench, ending, virtual_time


def charging(bench, perform, **declared):
    return bench.running(lambda message, work: work.effect("charge", perform, request=message), **declared)


@virtual_time
async def test_a_lost_renewal_response_does_not_cancel_the_call():
    bench = EffectBench()
    bench.store.on_commit = [lambda: asyncio.sleep(0), "lose the answer"]
    assert await charging(bench, bench.call("ch", seconds=25)).consume(delivery()) == Processed("ch")


@pytest.mark.parametrize(("honoured", "end"), [(timedelta(), "Busy"), (timedelta(days=1), "Processed")])
@virtual_time
async def test_an_in_doubt_call_keeps_its_lease_unless_keys_are_honoured(honoured, end):
    bench = EffectBench()
    charge = bench.call("ch", before=[TransientFailure("reset")])
    consumer = charging(bench, charge, look_up=bench.look_up, keys_honoured_for=honoured)
    with pytest.raises(TransientFailure):
        await consumer.consume(delivery(), retry_budget=0)
    assert ending(await consumer.consume(delivery(attempt=2), retry_budget=0)) == end


@virtual_time
async def test_a_retry_that_waits_for_its_own_claim_does_not_blame_only_another_worker():
    bench = EffectBench()
    consumer = charging(bench, bench.call("ch", before=[TimeoutError()]))
    with pytest.raises(TimeoutError):
        await consumer.consume(delivery(), retry_budget=0)
    outcome = await consumer.consume(delivery(attempt=2), retry_budget=0)
    assert "or by an earlier try" in outcome.description


@pytest.mark.parametrize("caught", [(), (TransientFailure,)])
@virtual_time
async def test_a_call_that_timed_out_gets_time_to_arrive_before_the_look_up(caught):
    bench, calls = EffectBench(), []

    async def arrives_late(key):
        calls.append(asyncio.get_running_loop().call_later(8, bench.by_key.update, {key: "ch"}))
        await asyncio.sleep(60)

    async def order(message, work):
        with suppress(*caught):
            return await work.effect("charge", arrives_late, request=message)

    consumer = bench.running(order, look_up=bench.look_up, deadline=timedelta(seconds=5))
    assert (await consumer.consume(delivery()), len(calls)) == (Processed("ch"), 1)


@virtual_time
async def test_a_timeout_asks_the_caller_to_wait_for_another_deadline():
    bench = EffectBench()
    with pytest.raises(TransientFailure) as raised:
        await charging(bench, bench.call("ch", seconds=99)).consume(delivery(), retry_budget=0)
    assert raised.value.retry_after == 30


@virtual_time
async def test_the_lease_counts_from_the_start_of_its_write():
    bench = EffectBench()
    bench.store.on_commit = [lambda: asyncio.sleep(31)]
    consumer = charging(bench, bench.call("ch"))
    with pytest.raises(TransientFailure, match="claim expired"):
        await consumer.consume(delivery(), retry_budget=0)
    assert bench.done == []
    assert await consumer.consume(delivery(attempt=2)) == Processed("ch")


@pytest.mark.parametrize(("seconds", "end"), [(3_509, "Processed"), (3_511, "Uncertain")])
@virtual_time
async def test_a_key_lasts_its_lifetime_less_deadline_and_clock_skew(seconds, end):
    bench = EffectBench()
    charge = bench.call("ch", before=[TransientFailure("reset")])
    consumer = charging(bench, charge, keys_honoured_for=timedelta(hours=1))
    with pytest.raises(TransientFailure):
        await consumer.consume(delivery(), retry_budget=0)
    await asyncio.sleep(seconds)
    assert ending(await consumer.consume(delivery(attempt=2))) == end


@pytest.mark.parametrize(
    ("after", "answer", "result"),
    [([TransientFailure("lost", retry_after=700)], Done("by phone"), "by phone"), ([], None, "ch")],
    ids=["it learns the operator's result", "it keeps the result that it has seen"],
)
@virtual_time
async def test_a_stalled_owner_meets_its_rewritten_claim(after, answer, result):
    bench = EffectBench()

    async def order(_, work):
        receipt = await work.effect("charge", bench.call("ch", after=after), request="ch")
        await asyncio.sleep(700)
        return receipt

    consumer = bench.running(order)
    owner = asyncio.create_task(consumer.consume(delivery(), retry_budget=3_000))
    assert await bench.alerts(consumer) == [True]
    (claim,) = await bench.listed()
    await resolve_effect(consumer, "1", claim.document.id, "charge", answer)
    assert (await owner, bench.done) == (Processed(result), ["ch"])


@virtual_time
async def test_each_reconciliation_gets_further_than_the_last(monkeypatch):
    monkeypatch.setattr("shared.idempotency.effects.reconciliation._MOST_UPDATES", 60)
    bench = EffectBench()
    consumer = charging(
        bench, bench.call("ch", seconds=1, after=[TransientFailure("lost")] * 110), look_up=bench.look_up
    )
    for number in range(110):
        with pytest.raises(TransientFailure):
            await consumer.consume(delivery(message_id=f"m{number}"), retry_budget=0)
    await asyncio.sleep(600)
    for expected in (60, 110):
        await reconcile(bench.memory, [consumer])
        assert sum(claim.steps[0].state == "done" for claim in await bench.listed()) == expected
