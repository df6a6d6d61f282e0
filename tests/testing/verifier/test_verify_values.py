"""Tests how `verify` compares effect requests, handler results and outgoing ids, and accepts compensation."""

import asyncio
import itertools
import random
import time
from datetime import UTC, datetime, timedelta
from functools import partial
from uuid import uuid4

import pytest
from idempotent_consumers import Effect, Occurrence
from idempotent_consumers.testing import Request, Tick, verify

from ..apps import TWO, bank, body, deposit, failure, queue_app

PAYOUT = {
    "messages": [("payouts", body()), ("in", body(50))],
    "documents": [("accounts", "a", {"id": "balance", "cents": 100})],
}


async def transfer(*args, **kwargs):
    raise SystemExit("The test kit made a real call.")


def payout_app(call, *, strict=False, repeatable=False):
    app, required_options = bank()
    app.on_queue("in", **required_options)(deposit)

    @app.on_queue("payouts", **required_options, effects=[Effect(name="pay", repeatable=repeatable)])
    async def pay_out(message: dict, work):
        balance = await work.get("balance")
        work.replace(balance | {"cents": 0, "receipt": await call(work, balance)})

    return app


def by_request(work, balance):
    return work.effect("pay", partial(transfer, balance["cents"]), request=balance["cents"])


def by_document(work, balance):
    return work.effect("pay", partial(transfer, balance), request=balance)


def by_closure(work, balance):
    return work.effect("pay", lambda key: transfer(balance["cents"], key), request=balance["cents"])


@pytest.mark.parametrize("call", [by_request, by_document, by_closure])
async def test_a_payout_of_an_outdated_balance_fails(call):
    report = await failure(payout_app(call), **PAYOUT)
    assert "another request" in report
    assert "CRASHES" not in report


@pytest.mark.parametrize("request_", ["everything", None])
async def test_an_argument_outside_the_request_may_change(request_):
    def call(work, balance):
        return work.effect("pay", partial(transfer, log=balance["cents"]), request=request_)

    assert not (await verify(payout_app(call, strict=True), **PAYOUT, schedules=0)).warnings


async def test_a_repeatable_effect_is_called_again_and_answers_the_new_request():
    counts = set()

    def has_the_last_answer(run):
        counts.add(len(run.calls("pay")))
        return run.get("accounts", "a", "balance")["receipt"] in [each.args[0] for each in run.calls()]

    app, effects = payout_app(by_request, strict=True, repeatable=True), {"pay": lambda call: call.args[0]}
    await verify(app, **PAYOUT, effects=effects, invariant=has_the_last_answer, schedules=20)
    assert counts >= {1, 2}


def ticking_after_the_first_run():
    """Return a clock that changes between the first schedule, in which it is read four times, and its replay."""
    readings = itertools.count()
    return lambda work: int(next(readings) >= 4)


@pytest.mark.parametrize(
    "value",
    [
        lambda work: uuid4().hex,
        lambda work: {uuid4().hex: 1},
        lambda work: time.time(),
        lambda work: random.choice("ab"),  # noqa: S311
        lambda work: work.origin.at.timestamp(),
        lambda work: work.origin.delivery.attempt,
        lambda work: work.origin.at.minute,
        ticking_after_the_first_run(),
    ],
)
async def test_times_and_random_values_in_arguments_and_results_pass(value, recwarn):
    async def handler(message: dict, work):
        await asyncio.sleep(1)
        await work.effect("pay", partial(transfer, message["cents"], note=value(work)), request=message)
        return {"balance": await deposit(message, work), "note": value(work)}

    result = await verify(queue_app(handler, effects=[Effect(name="pay")]), TWO, schedules=10)
    assert not [each for each in result.warnings if "outdated" in each]
    assert not recwarn


def ticket_app():
    app, required_options = bank()

    @app.on_http("tickets", **required_options)
    async def take_ticket(message: dict, work):
        number = len(await required_options["container"].store.find(message["account"], {"kind": "ticket"})) + 1
        work.create({"id": str(message["cents"]), "kind": "ticket"})
        return {"number": number, "trace": uuid4().hex}

    return app


TICKETS = [Request("POST", "tickets", each) for _, each in TWO]


async def test_equal_results_from_a_race_fail():
    assert "result.number is 1, expected 2" in await failure(ticket_app(), TICKETS)
    await verify(ticket_app(), TICKETS, ignore=["result.number"], schedules=0)


async def test_a_result_may_depend_on_the_serial_order():
    async def reads_only(message: dict, work):
        return await work.get("balance")

    app, required_options = bank(strict=True)
    app.on_queue("in", **required_options)(deposit)
    app.on_queue("query", **required_options)(reads_only)
    await verify(app, [*TWO, ("query", body())], schedules=30)


def announcing_app(content):
    app, required_options = bank()
    out = app.topic("out")

    @app.on_queue("in", **required_options, publishes=[out])
    async def announce(message: dict, work):
        work.publish(out.message(content(message), message_id=message["account"]))

    @app.on_timer("0 0 12 * * *", name="daily", container=required_options["container"], publishes=[out])
    async def daily(message: Occurrence, work):
        work.publish(out.message({"key": work.origin.key.digest}, message_id="daily"))

    return app


async def test_one_id_for_two_different_messages_fails():
    assert "Two different messages to out have the id 'a'" in await failure(announcing_app(lambda each: each), TWO)


async def test_an_id_may_be_reused_for_a_copy_or_after_the_window():
    app, noon = announcing_app(lambda _: {"at": time.time()}), datetime(2026, 3, 1, 12, tzinfo=UTC)
    await verify(app, TWO, ignore=["at"], schedules=0)
    await verify(app, [Tick("daily", noon), Tick("daily", noon + timedelta(days=1))], schedules=0)


def booking_app(compensate):
    app, required_options = bank(strict=True)
    refunds, notices = app.queue("refunds"), app.queue("notices")

    @app.on_queue("in", **required_options, effects=[Effect(name="charge")], publishes=[refunds, notices])
    async def book(message: dict, work):
        if not await work.get("seat"):
            await work.effect("charge", transfer, request=message)
            work.create({"id": "seat", "cents": message["cents"]})
            return "booked"
        if charged := await work.completed_effect("charge"):
            compensate(work, refunds.message(message))
        work.publish(notices.message(body(1)))
        return "refunded" if charged else "sold out"

    app.on_queue(refunds, **required_options, function_name="refund")(deposit)
    app.on_queue(notices, **required_options, function_name="notice")(deposit)
    return app


async def test_a_refund_through_the_outbox_passes():
    refunds = set()
    app = booking_app(lambda work, refund: work.publish(refund))
    await verify(app, TWO, invariant=lambda run: refunds.add(len(run.published("refunds"))), schedules=30)
    assert refunds == {0, 1}


@pytest.mark.parametrize(
    ("compensate", "expected"),
    [(lambda *_: None, "neither used nor reversed"), (lambda work, _: work.create({"id": "owed"}), "the compensation")],
)
async def test_a_missing_refund_or_one_in_a_document_gets_advice_that_fits(compensate, expected):
    assert expected in " ".join((await failure(booking_app(compensate), TWO)).split())
