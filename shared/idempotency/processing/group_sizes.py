"""Adapts the size of groups to other writers. The longer a group runs, the more likely its commit is to conflict."""

import math

from ..database.store import MAX_OPERATIONS

# A group shrinks fast and grows slowly, because a conflict wastes the handler runs of all its members.
_SHRINKING = 4
_GROWTH = 1.25

_NEGLIGIBLE_SECONDS = 0.005
"""Members that add less than a round trip to a group's time hardly add to the risk of a conflict, and save requests."""
_MAX_PARTITIONS = 10_000


class GroupSizes:
    """The limits on group size for one consumer. A partition has a limit only after a commit has conflicted."""

    def __init__(self) -> None:
        self._limits: dict[str, float] = {}

    def limit(self, partition: str) -> float:
        return self._limits.get(partition, math.inf)

    def shrink(self, partition: str, members: int, added_seconds: float) -> None:
        """Record a conflict. `added_seconds` is the time for which the group's members after the first one ran."""
        if added_seconds <= _NEGLIGIBLE_SECONDS:
            return

        # A limit below 1 still admits one member, and takes more successes to admit a second.
        self._limits[partition] = max(members / _SHRINKING, members * _NEGLIGIBLE_SECONDS / added_seconds)
        if len(self._limits) > _MAX_PARTITIONS:
            del self._limits[next(iter(self._limits))]

    def grow(self, partition: str) -> None:
        """Record a successful commit."""
        limit = self._limits.pop(partition, math.inf) * _GROWTH
        if limit < MAX_OPERATIONS:
            self._limits[partition] = limit
