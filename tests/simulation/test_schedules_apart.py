"""Schedules of plans with one message a call, of those that publish, pay or carry versions.

The other half is a file of its own, for another process to run.
"""

import pytest

from .searching import nothing_is_found, searches


@pytest.mark.parametrize(
    ("family", "seed"), searches("inbox", "entity", "windows", "outbox", "immediate", "effects", "order")
)
def test_every_message_has_one_effect_and_a_true_end(family, seed):
    """Whatever the schedule and whatever fails: one effect, no outcome that the store contradicts, an end for all."""
    nothing_is_found(family, seed)
