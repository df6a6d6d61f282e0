"""The quick set of generated handlers, and the proof that their oracle finds bugs."""

import pytest

from .oracle import Violation
from .planted import PLANTED
from .search import explain, run_seed, summarize
from .world import World

# Seed 686 exposes a takeover that ignores clock skew. The last two have commits that start and end simultaneously.
SEEDS = (*range(400), 686, 56887, 61355)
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


def test_the_guarantees_hold():
    reached = set()
    for seed in SEEDS:
        covered, failure = summarize(seed)
        assert failure is None, explain(seed)
        reached |= covered
    assert reached == FAULTS | OUTCOMES


@pytest.mark.parametrize(("bug", "owner", "method", "violation"), PLANTED, ids=[each[0].__name__ for each in PLANTED])
def test_a_planted_bug_is_found(monkeypatch, bug, owner, method, violation):
    original = getattr(owner, method)
    monkeypatch.setattr(owner, method, lambda *arguments, **options: bug(original, *arguments, **options))
    assert any(isinstance(failure, Violation) and violation in str(failure) for _, failure in map(run_seed, SEEDS))


def test_a_violation_is_explained(monkeypatch):
    def fail(_world):
        raise Violation("planted")

    monkeypatch.setattr(World, "run", fail)
    assert "Violation: planted" in explain(0)


def test_a_seed_gives_the_same_history_every_time():
    for seed in range(10):
        assert run_seed(seed)[0].history == run_seed(seed)[0].history
