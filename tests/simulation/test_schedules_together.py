"""Schedules of plans with many messages a call; the other half is a file of its own, for another process to run."""

import pytest

from .plan import CONTENDED
from .searching import nothing_is_found, searches


@pytest.mark.parametrize(("family", "seed"), searches("batches", "entity batches", "consumers", *CONTENDED))
def test_every_message_has_one_effect_and_a_true_end(family, seed):
    """Whatever the schedule and whatever fails: one effect, no outcome that the store contradicts, an end for all."""
    nothing_is_found(family, seed)
