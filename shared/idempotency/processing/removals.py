"""Tells a partition with a steady stream of deletions from one with an occasional deletion.

A commit that only deletes writes the fence without reading it, which saves a request but ignores a hold. A stream of
such commits would starve a slow check, so those do read the fence first.
"""

from ..documents.fence_document import HOLD_SECONDS

_MAX_PARTITIONS = 10_000


class Removals:
    """When one consumer has last written each partition's fence without a check."""

    def __init__(self) -> None:
        self._times: dict[str, float] = {}

    def record(self, partition: str, now: float) -> bool:
        """Record such a commit, and return whether it follows another within the length of a hold."""
        previous = self._times.pop(partition, None)
        self._times[partition] = now
        if len(self._times) > _MAX_PARTITIONS:
            del self._times[next(iter(self._times))]

        return previous is not None and now - previous < HOLD_SECONDS
