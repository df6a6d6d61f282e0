"""Tests that the deposit scenario reports each way in which its results can be wrong."""

from collections import Counter
from dataclasses import replace

import pytest

from local.demo.deposits.ledger import Evidence, reckon
from local.demo.deposits.plan import BUSY_ACCOUNT, draw
from local.demo.parameters import Parameters
from local.demo.report import differences

PLAN = draw(Parameters())
SENT = len(PLAN.distinct) + len(PLAN.copies)
CENTS = Counter(deposit.account for deposit in PLAN.distinct)
GOOD = Evidence(len(PLAN.healthy), len(PLAN.failing), len(PLAN.busy) // 4, SENT, SENT, 0, CENTS)


def complaints(evidence: Evidence) -> str:
    balance = reckon(PLAN, evidence)
    return "\n".join([*differences(balance.rows), *balance.faults])


def test_a_correct_run_reports_its_measurements() -> None:
    assert not complaints(GOOD)
    assert "0.25 store requests each" in reckon(PLAN, GOOD).notes[1]


@pytest.mark.parametrize(
    ("evidence", "complaint"),
    [
        (replace(GOOD, cents=CENTS - Counter([BUSY_ACCOUNT])), "lost: 1 found"),
        (replace(GOOD, cents=CENTS + Counter([BUSY_ACCOUNT])), "doubled: 1 found"),
        (replace(GOOD, applied_meanwhile=0), "healthy deposits applied during the failures: 0 found"),
        (replace(GOOD, waiting_meanwhile=0), "failing deposits waiting meanwhile: 0 found"),
        (replace(GOOD, busy_requests=5 * len(PLAN.busy)), "5.00 store requests per message"),
        (Evidence(), f"lost: {len(PLAN.distinct)} found"),
    ],
)
def test_a_wrong_result_fails_the_run(evidence: Evidence, complaint: str) -> None:
    assert complaint in complaints(evidence)
