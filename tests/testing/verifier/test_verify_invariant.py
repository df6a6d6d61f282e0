"""Tests `verify(invariant=...)`."""

import asyncio
from unittest.mock import AsyncMock

import pytest
from idempotent_consumers import Effect, Refused
from idempotent_consumers.testing import verify

from ..apps import TWO, bank, body, deposit, failure, queue_app, real_call


async def set_price(message: dict, work):
    work.upsert({"id": "price", "cents": message["cents"]})


def returns(run):
    return run.get("accounts", "a", "price")["cents"] == 7


def asserts(run):
    assert returns(run), "The older price won."


async def awaits(run):
    await asyncio.sleep(1)
    return returns(run)


@pytest.mark.parametrize(
    ("invariant", "expected"), [(returns, "returned False"), (asserts, "older price won"), (awaits, "returned False")]
)
async def test_an_invariant_finds_a_result_that_depends_on_arrival_order(invariant, expected):
    report = await failure(queue_app(set_price), TWO, invariant=invariant)
    assert expected in report
    assert report.index("B commits") < report.index("A commits"), "no message is left out of the report"


@pytest.mark.parametrize("in_effect", [False, True])
async def test_an_invariant_finds_a_call_outside_an_effect(in_effect):
    app, required_options = bank()
    mailer = app.dependency(object)

    @app.on_queue("in", **required_options, effects=[Effect(name="mail")])
    async def handler(message: dict, work):
        await (work.effect("mail", mailer.value.send, request=message) if in_effect else mailer.value.send())
        await deposit(message, work)

    options = {
        "dependencies": {mailer: AsyncMock()},
        "invariant": lambda run: len(run.mock_calls(mailer) + run.calls("mail")) == 2,
    }
    if in_effect:
        await verify(app, TWO, **options, schedules=10)
    else:
        assert "conflict" in await failure(app, TWO, **options)


async def test_an_invariant_sees_each_schedule_alone():
    app, required_options = bank()
    out, seen = app.topic("out"), []

    @app.on_queue("in", **required_options, effects=[Effect(name="charge")], publishes=[out])
    async def handler(message: dict, work):
        if message["cents"] < 0:
            raise Refused("No.")
        await work.effect("charge", real_call, request=message["cents"])
        work.publish(out.message(message))
        return await deposit(message, work)

    def invariant(run):
        seen.append(tuple(run.results()))
        assert sorted(each.request for each in run.calls("charge")) == [5, 7]
        assert [each.json()["cents"] for each in run.published("out")] == ([5, 7] if seen[-1][0] == 5 else [7, 5])
        assert run.documents("accounts") == [{"id": "balance", "account": "a", "cents": 12}]

    result = await verify(app, [*TWO, ("in", body(-1))], invariant=invariant, schedules=10)
    assert (len(seen), set(seen)) == (result.schedules, {(5, 12, None), (12, 7, None)})


@pytest.mark.parametrize(
    ("invariant", "expected"),
    [(lambda run: run.calls("typo"), "no effect 'typo'"), (lambda run: run.mock_calls("typo"), "not mocked")],
)
async def test_a_mistake_in_the_invariant_fails(invariant, expected):
    assert expected in await failure(queue_app(deposit), TWO, invariant=invariant)
