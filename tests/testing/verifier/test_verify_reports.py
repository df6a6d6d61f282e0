"""Tests that `verify` mentions what the library reports, and keeps its own reports short."""

import warnings
from unittest.mock import Mock, call

from idempotent_consumers import Effect
from idempotent_consumers.testing import LikelyMistakeWarning, verify

from ..apps import TWO, add, bank, deposit, failure, queue_app, real_call


async def test_a_report_is_shown_every_time_and_never_raised():
    app, required_options = bank(strict=False)
    app.on_queue("in", **required_options, versions="cents")(deposit)
    for action in ("default", "error"):
        with warnings.catch_warnings(record=True, action=action) as shown:
            result = await verify(app, TWO[:1], schedules=0)
        assert [(each.category, str(each.message)) for each in shown] == [(LikelyMistakeWarning, *result.warnings)]
        assert "whole partition" in result.warnings[0]


async def test_a_wait_for_a_claim_takes_one_line():
    async def handler(message: dict, work):
        await work.effect("charge", real_call, key=work.origin.delivery.attempt, request=message)

    report = await failure(queue_app(handler, effects=[Effect(name="charge")]), TWO)
    assert " times)" in report
    assert report.count("reads its marker") <= 3


async def test_a_race_of_several_steps_is_preferred_to_a_single_fault():
    app, required_options = bank()
    mailer = app.dependency(object)

    @app.on_queue("in", **required_options)
    async def handler(message: dict, work):
        await add(work, 1)
        mailer.value.send(message["cents"])

    def invariant(run):
        """One fault makes B run twice. So does a race, but only if B overtakes A's commit and then loses to it."""
        return run.mock_calls(mailer).count(call.send(7)) == 1

    report = await failure(app, TWO, dependencies={mailer: Mock()}, invariant=invariant)
    assert "conflict" in report
    assert not [fault for fault in ("CRASHES", "LOST", "DUPLICATE") if fault in report]
