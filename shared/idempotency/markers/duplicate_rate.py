"""Chooses between committing first and reading the marker first.

Committing first costs a new message one request and a duplicate two. Reading first is the reverse, so it is cheaper
while more than half of the deliveries are duplicates. Either way, the commit decides whether a message is new.
"""

from collections.abc import Iterable

from ..outcome import Duplicate, Outcome, Processed

_READ_FIRST_FROM = 5
"""The marker is read first once duplicates lead by this many, so that a few copies do not cost new messages a read."""
_MAX_LEAD = 8
"""The lead is capped, so that after a replay of any length at most four new messages in a row pay for a read."""


class DuplicateRate:
    """Counts how far recent duplicates outnumber new messages. Redeliveries and cache hits are not counted."""

    def __init__(self) -> None:
        self._lead = 0

    @property
    def is_high(self) -> bool:
        """Whether reading the marker first is likely to save a request."""
        return self._lead >= _READ_FIRST_FROM

    def expect_duplicate(self) -> None:
        """Have the next delivery read its marker first. If that one is new, the delivery after it does not."""
        self._lead = max(self._lead, _READ_FIRST_FROM)

    def count(self, outcomes: Iterable[Outcome | None]) -> None:
        """Count one delivery, or one group of deliveries that would share a commit."""
        kinds = {type(outcome) for outcome in outcomes}
        if Duplicate in kinds:
            self._lead = min(self._lead + 1, _MAX_LEAD)
        elif Processed in kinds:
            self._lead = max(self._lead - 1, 0)
