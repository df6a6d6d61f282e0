"""The quick set of generated handlers, and the proof that their oracle finds bugs."""

import pytest

from .__main__ import SEARCH
from .oracle import Violation
from .planted import PLANTED
from .world import World

# Seed 608 exposes a call that outlives its handler, and 686 a takeover that ignores clock skew.
# The last two have commits that start and end simultaneously.
SEEDS = (*range(400), 608, 686, 56887, 61355)
FAULTS = {
    "unavailable",
    "slow",
    "crash",
    "lost request",
    "lost response",
    "lands late",
    "handler fails",
    "handler stalls",
}
OUTCOMES = {"Processed", "Duplicate", "Busy", "Stale", "Refused", "Uncertain", "Unaccounted"}


@pytest.mark.parametrize("seeds", [SEEDS[:100], SEEDS], ids=["first", "all"])
def test_the_guarantees_hold(seeds):
    reached = set()
    for seed in seeds:
        covered, failure = SEARCH.summarize(seed)
        assert failure is None, SEARCH.explain(seed)
        reached |= covered
    assert reached == FAULTS | OUTCOMES


@pytest.mark.parametrize(("bug", "owner", "method", "violation"), PLANTED, ids=[each[0].__name__ for each in PLANTED])
def test_a_planted_bug_is_found(monkeypatch, bug, owner, method, violation):
    original = getattr(owner, method)
    monkeypatch.setattr(owner, method, lambda *arguments, **options: bug(original, *arguments, **options))
    failures = (failure for _, failure in map(SEARCH.run_seed, SEEDS))
    assert any(isinstance(failure, Violation) and violation in str(failure) for failure in failures)


def test_a_violation_is_explained(monkeypatch):
    def fail(_world):
        raise Violation("planted")

    monkeypatch.setattr(World, "run", fail)
    assert "Violation: planted" in SEARCH.explain(0)


def test_a_seed_gives_the_same_history_every_time():
    for seed in range(10):
        assert SEARCH.run_seed(seed)[0].history == SEARCH.run_seed(seed)[0].history
