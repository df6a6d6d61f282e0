"""Lists the partitions of a timer, at most once in an invocation."""

from bisect import bisect_right
from collections.abc import Sequence
from datetime import timedelta
from typing import Any, cast

from ..idempotency import IdempotentConsumer
from ..idempotency.database.store import ListedStore, Listing, Where
from .record import Head, LeftOut

_RECOUNT_AFTER = timedelta(hours=1)
"""Documents that were left out are counted again this often, so that the alert ends before the timer's next time."""


class Partitions:
    """The partitions that match `where`. Without a filter, there is one, whose name is empty."""

    def __init__(self, consumer: IdempotentConsumer[Any], where: Where | None) -> None:
        self._store = cast(ListedStore, consumer.store)
        self._clock = consumer.clock
        self.where = where
        self._sorted: list[str] | None = None
        self._left_out: LeftOut | None = None

    async def all(self) -> Sequence[str]:
        """Return the partitions in sorted order. Raises `TransientFailure`."""
        if self._sorted is None:
            listing = await self._store.partitions(self.where) if self.where else Listing({""})
            self._sorted = sorted(listing.partitions)
            self._left_out = LeftOut(count=listing.left_out, listed_at=self._clock.now()) if listing.left_out else None
        return self._sorted

    async def is_gone(self, partition: str) -> bool:
        """Whether a partition has stopped matching. That costs a query unless this invocation has listed it."""
        listed = self._sorted or ()
        index = bisect_right(listed, partition)
        if not self.where or (index and listed[index - 1] == partition):
            return False
        return not await self._store.find(partition, self.where, limit=1)

    async def recount(self, head: Head) -> None:
        """List the partitions if the record's count of the documents that are left out is old."""
        if head.left_out and self._clock.now() - head.left_out.listed_at >= _RECOUNT_AFTER:
            await self.all()

    def note_left_out(self, head: Head) -> None:
        if self._sorted is not None:
            head.left_out = self._left_out
