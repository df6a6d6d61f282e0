"""Chooses between committing first and reading the marker first.

Committing first costs a new message one request and a duplicate two. Reading first is the reverse, so it is cheaper
while more than half of the deliveries are duplicates. Either way, the commit decides whether a message is new.
"""

_READ_FIRST_FROM = 5
"""A few stray copies must not make new messages pay for a read."""
_MAX_LEAD = 8
"""After a replay of any length, at most four new messages in a row pay for a read."""


class DuplicateRate:
    """The recent lead of duplicates over new messages, among deliveries that neither broker nor cache announced."""

    def __init__(self) -> None:
        self._lead = 0

    @property
    def is_high(self) -> bool:
        """Whether reading the marker first is likely to save a request."""
        return self._lead >= _READ_FIRST_FROM

    def record(self, *, duplicate: bool) -> None:
        """Count one delivery, or one group of deliveries that would share a commit."""
        self._lead = min(self._lead + 1, _MAX_LEAD) if duplicate else max(self._lead - 1, 0)
