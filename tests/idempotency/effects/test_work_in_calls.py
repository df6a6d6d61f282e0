"""A handler that uses `work` inside a function whose result is recorded is rejected, and its call is not forgotten."""

import asyncio
from contextlib import suppress
from dataclasses import replace

import pytest

from shared.app import IdempotentApp
from shared.idempotency import Effect, OutboxMessage, Processed, Reason, TransientFailure, lift_refusal
from shared.idempotency.diagnostics.recorded_calls import recorded_call
from shared.testing import Harness
from tests.support.counter import delivery
from tests.support.effect_bench import EffectBench, ending, virtual_time

TRIP = {"rider": "ann"}
USES = {
    "create": lambda work: work.create({"id": "receipt"}),
    "upsert": lambda work: work.upsert({"id": "receipt"}),
    "publish": lambda work: work.publish(OutboxMessage(destination="out", body=b"paid")),
}
both_kinds = pytest.mark.parametrize("kind", ["async def", "def"])


def as_function(kind, action):
    """Return a handler or an effect's function of this kind, which passes its last argument to `action`."""

    async def async_function(*arguments):
        if asyncio.iscoroutine(result := action(arguments[-1])):
            await result

    def function(*arguments):
        action(arguments[-1])

    return function if kind == "def" else async_function


def rides(kind, steps, *, repeatable=False):
    """Return an app whose handler calls `steps(work)`, and swallows every exception."""
    app = IdempotentApp(database="rides", strict=False)

    async def async_handler(trip: dict, work):
        with suppress(Exception):
            await steps(work)

    def handler(trip: dict, work):
        with suppress(Exception):
            steps(work)

    app.on_queue(
        "trips",
        container=app.container("riders", partition_key="/rider"),
        partition="rider",
        publishes=[app.topic("out")],
        effects=[Effect(name="charge", repeatable=repeatable), Effect(name="mail")],
    )(handler if kind == "def" else async_handler)
    return app


async def rejection(harness):
    outcome = await harness.send("trips", TRIP)
    assert (await harness.documents("riders"), harness.published()) == ([], [])
    return outcome


@both_kinds
@pytest.mark.parametrize("use", USES)
@pytest.mark.parametrize(("repeatable", "reason"), [(False, Reason.UNACCOUNTED), (True, Reason.FAILED)])
async def test_an_effects_function_finishes_and_the_message_is_rejected(kind, use, repeatable, reason):
    finished = []

    def steps(work):
        return work.effect("charge", as_function(kind, lambda _: finished.append(USES[use](work))), request=TRIP)

    outcome = await rejection(Harness(rides(kind, steps, repeatable=repeatable), real_effects=True))

    assert (outcome.reason, len(finished)) == (reason, 1)
    assert "function of effect charge" in outcome.description


@both_kinds
async def test_an_effect_inside_an_effect_never_starts(kind):
    def steps(work):
        mail = as_function(kind, lambda _: None)
        return work.effect("charge", as_function(kind, lambda _: work.effect("mail", mail, request=TRIP)), request=TRIP)

    harness = Harness(rides(kind, steps), real_effects=True)
    outcome = await rejection(harness)

    assert "function of effect charge" in outcome.description
    assert harness.calls("mail") == []


@both_kinds
@pytest.mark.parametrize("use", [*USES, "effect"])
async def test_a_once_helper_that_uses_work_rejects_the_message(kind, use):
    uses = USES | {"effect": lambda work: work.effect("mail", as_function(kind, lambda _: None), request=TRIP)}
    works = []

    def steps(work):
        works.append(work)
        return helper("trip-1")

    async def async_invoice(trip):
        await as_function(kind, uses[use])(works[-1])

    def invoice(trip):
        uses[use](works[-1])

    app = rides(kind, steps)
    helper = app.once("invoice", identity=str, fingerprint="content", in_doubt="repeat")(
        invoice if kind == "def" else async_invoice
    )
    outcome = await rejection(Harness(app))

    assert outcome.reason is Reason.FAILED
    assert "function of the once helper invoice" in outcome.description


@pytest.mark.parametrize("where", ["function", "handler"])
@virtual_time
async def test_another_failure_does_not_let_a_retry_commit_without_the_write(where):
    bench = EffectBench()
    failures = [TransientFailure("The response was lost.")]
    charge = bench.call("charge", after=failures if where == "function" else ())

    async def pay(_, work):
        async def charge_and_record(key):
            work.create({"id": "receipt"})
            return await charge(key)

        await work.effect("charge", charge_and_record, request=7)
        if failures:
            raise failures.pop()

    consumer = bench.running(pay, look_up=bench.look_up)
    assert ending(await consumer.consume(delivery())) == "Unaccounted"
    assert (bench.done, await bench.alerts(consumer)) == (["charge"], [True])


@virtual_time
async def test_a_corrected_handler_gets_the_recorded_result():
    bench = EffectBench()

    async def wrong(_, work):
        async def charge_and_record(key):
            work.create({"id": "receipt"})
            return await bench.call("charge")(key)

        await work.effect("charge", charge_and_record, request=7)
        await work.effect("ship", bench.call("ship"), request="ship")

    async def corrected(_, work):
        return await work.effect("charge", bench.call("charge"), request=7)

    await bench.running(wrong).consume(delivery())
    (claim,) = await bench.listed()
    consumer = bench.running(corrected)
    await lift_refusal(consumer, "1", claim.document.id)

    assert (await consumer.consume(delivery()), bench.done) == (Processed("charge"), ["charge"])


@virtual_time
async def test_a_run_that_is_discarded_with_its_batch_still_rejects_its_message():
    bench = EffectBench()
    bench.store.on_commit = [TransientFailure("throttled")]
    runs = []

    async def count(_, work):
        runs.append(work.delivery.message_id)
        total = await work.get("total") or {"id": "total", "trips": 0}
        work.upsert(total | {"trips": total["trips"] + 1})
        if runs == ["first", "second"]:  # A later run skips a helper that has finished.
            with recorded_call("invoice"):
                work.create({"id": "receipt"})

    batch = [replace(delivery(), message_id=id) for id in ("first", "second")]
    outcomes = await bench.consumer(handler=count).consume_all(batch)

    assert list(map(ending, outcomes)) == ["Processed", "Failed"]
    assert runs == ["first", "second"] * 2
