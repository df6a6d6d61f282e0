"""The quick set of seeds for the comparison with a sequential model."""

from .__main__ import SEARCH

SEEDS = range(800)
FAULTS = {"throttled", "cancellation", "lost request", "lost response"}
OUTCOMES = {"Processed", "Duplicate", "Stale", "Refused", "AlreadyExists"}


def test_every_outcome_is_that_of_a_serial_order():
    reached = set()
    for seed in SEEDS:
        covered, failure = SEARCH.summarize(seed)
        assert failure is None, SEARCH.explain(seed)
        reached |= covered
    assert reached == FAULTS | OUTCOMES


def test_a_seed_gives_the_same_history_every_time():
    for seed in range(10):
        first, _ = SEARCH.run_seed(seed)
        second, _ = SEARCH.run_seed(seed)
        assert first.history == second.history
