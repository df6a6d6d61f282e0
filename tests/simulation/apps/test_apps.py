"""The fixed seeds for generated apps, and the bugs that they must find."""

from itertools import product

import pytest

from ..generated.oracle import Violation
from .__main__ import SEARCH
from .planted import PLANTED
from .scenario import FAULTS, TRIGGERS

SEEDS = sorted({*range(150), *(seed for *_, seed, _violation in PLANTED)})
ENDINGS = {"applied", "stale", "Refused", "Failed", "Blocked", "FingerprintMismatch"}
EVERY_FAULT = {f"{fault} on {trigger}" for fault, trigger in product(FAULTS, TRIGGERS)}


@pytest.mark.parametrize(
    ("seeds", "expected"), [(SEEDS[:6], {*TRIGGERS}), (SEEDS, EVERY_FAULT | ENDINGS)], ids=["first", "all"]
)
def test_the_handlers_of_a_consumer_do_not_disturb_each_other(seeds, expected):
    reached = set()
    for seed in seeds:
        covered, failure = SEARCH.summarize(seed)
        assert failure is None, SEARCH.explain(seed)
        reached |= covered
    assert reached >= expected


@pytest.mark.filterwarnings("ignore:coroutine '_read' was never awaited")
@pytest.mark.parametrize(
    ("bug", "owner", "name", "seed", "violation"), PLANTED, ids=[each[0].__name__ for each in PLANTED]
)
def test_a_planted_bug_is_found(monkeypatch, bug, owner, name, seed, violation):
    original = getattr(owner, name)
    monkeypatch.setattr(owner, name, lambda *arguments: bug(original, *arguments))

    _, failure = SEARCH.run_seed(seed)
    assert isinstance(failure, Violation)
    assert violation in str(failure)
