"""What a change reports decides whether the operator is asked again, and whether there is anything to confirm."""

from dataclasses import dataclass

import pytest

from shared.operations.changes.driver import Attempt, Preview, apply
from shared.operations.changes.sessions import _row
from shared.operations.errors import InvalidRequest
from shared.operations.risks import Risks
from shared.operations.shown import Outdated
from shared.operations.stuck_work.sessions.results import Repaired


@dataclass
class Failing:
    """Passes its dry run, and then fails."""

    error: Exception
    results: list[str]

    async def run(self, attempt):
        if attempt.audit:
            attempt.results += self.results
            raise self.error


@pytest.mark.parametrize(
    ("confirmed", "error", "results", "asks_again"),
    [
        (Preview(), Outdated("has changed."), [], True),
        (None, Outdated("has changed."), [], False),
        (Preview(), InvalidRequest("is invalid."), [], False),
        (Preview(), Outdated("has changed."), ["first"], False),
    ],
    ids=["outdated", "nobody was asked", "another error", "partly done"],
)
async def test_a_new_preview_replaces_only_an_outdated_one_that_has_changed_nothing(
    confirmed, error, results, asks_again
):
    attempt = Attempt(None, Risks(), audit=object(), confirmed=confirmed)

    await apply(Failing(error, results), attempt)

    assert bool(attempt.outdated) is asks_again
    assert attempt.error is (None if asks_again else error)


@pytest.mark.parametrize(
    ("result", "dry_run", "outcome", "changes"),
    [
        (Repaired("s", 1), False, "repaired", True),
        (Repaired("s", 0, was_open=True), False, "already open", True),
        (Repaired("s", 0, problem="Its partition is blocked.", was_open=True), False, "still blocked", False),
        (Repaired("s", 0, problem="Gone."), True, "would stay blocked", False),
        (Repaired("s", 1, problem="Gone."), True, "would stay blocked", True),
        (Repaired("s", 0, problem="Gone.", given_up=""), True, "would stay blocked", True),
        (Repaired("s", 1, problem="Gone."), False, "still blocked", False),
    ],
)
def test_a_repair_that_gets_part_of_the_way_can_be_confirmed_but_is_no_success(result, dry_run, outcome, changes):
    row = _row(result, dry_run=dry_run)

    assert (row.outcome, row.changes) == (outcome, changes)
