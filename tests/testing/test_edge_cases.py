"""Runs the table of edge cases against `Harness`. test_edge_cases_slow.py runs the same table against `dev`."""

from contextlib import nullcontext
from datetime import timedelta

import pytest
from idempotent_consumers.testing import Harness, LikelyMistakeWarning, Request

from .edge_cases import CASES, PAST_THE_WINDOW, addressed, app, observation

LOSES_A_MESSAGE = ("same id to out", "same id to news")


async def status_of(harness, request):
    """`Harness` raises where the host can only respond with a status."""
    try:
        response = await harness.request("POST", request.path, request.body, idempotency_key=request.idempotency_key)
    except LookupError:
        return 404
    except TypeError:
        return 500
    return response.status_code


async def observe(name):
    case, harness, statuses = CASES[name], Harness(app, real_effects=True), []
    for inputs in (addressed(name, case.inputs), addressed(name, case.later, len(case.inputs))):
        for each in inputs:
            if isinstance(each, Request):
                statuses.append(await status_of(harness, each))
            else:
                await harness.send(each.source, each.body, message_id=each.message_id)
        await harness.advance(timedelta(seconds=PAST_THE_WINDOW))
    rejected = [] if statuses else [each.reason.value for each in harness.rejected()]
    return observation(await harness.documents("cases", name), rejected, statuses)


@pytest.mark.parametrize("name", CASES)
async def test_harness(name):
    warns_of_the_loss = pytest.warns(LikelyMistakeWarning, match="drops the second")
    with warns_of_the_loss if name in LOSES_A_MESSAGE else nullcontext():
        assert await observe(name) == CASES[name].expected
