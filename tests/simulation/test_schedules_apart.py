"""Schedules of plans with one message a call, of those that publish, pay or carry versions.

The other half is a file of its own, for another process to run.
"""

import pytest

from .searching import further_searches, nothing_is_found

FAMILIES = ("inbox", "entity", "windows", "outbox", "immediate", "effects", "order")


@pytest.mark.parametrize("family", FAMILIES)
def test_every_message_has_one_effect_and_a_true_end(family):
    """Whatever the schedule and whatever fails: one effect, no outcome that the store contradicts, an end for all."""
    nothing_is_found(family, seed=1)


@pytest.mark.parametrize(("family", "seed"), further_searches(FAMILIES))
def test_further_seeds(family, seed):
    nothing_is_found(family, seed)
