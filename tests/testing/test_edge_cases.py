"""Runs the table of edge cases against `Harness`. test_edge_cases_slow.py runs the same table against `dev`."""

from datetime import timedelta

import pytest
from idempotent_consumers.testing import Harness, Request

from .edge_cases import CASES, PAST_THE_WINDOW, addressed, app, observation

pytestmark = pytest.mark.filterwarnings("ignore::idempotent_consumers.testing.LikelyMistakeWarning")


async def status_of(harness, request):
    """`Harness` raises where the host can only respond with a status."""
    try:
        response = await harness.request("POST", request.path, request.body, idempotency_key=request.idempotency_key)
    except LookupError:
        return 404
    except TypeError:
        return 500
    return response.status_code


@pytest.mark.parametrize("name", CASES)
async def test_harness(name):
    case, harness, statuses = CASES[name], Harness(app, real_effects=True), []
    for inputs in (addressed(name, case.inputs), addressed(name, case.later, len(case.inputs))):
        for each in inputs:
            if isinstance(each, Request):
                statuses.append(await status_of(harness, each))
            else:
                await harness.send(each.source, each.body, message_id=each.message_id)
        await harness.advance(timedelta(seconds=PAST_THE_WINDOW))
    rejected = [] if statuses else [each.reason.value for each in harness.rejected()]
    assert observation(await harness.documents("cases", name), rejected, statuses) == case.expected
