"""Reads and writes a partition's fence, and keeps a slow check from losing it again and again.

Of two commits that have read the same fence, the faster one wins. So a commit that keeps losing *holds* the fence: it
writes a time into it, and others wait until that time or until the fence is next written. A hold is only a request.
ETags decide which commits succeed, so a wrong clock or an ignored hold costs time and nothing else.
"""

from collections.abc import Mapping, Sequence
from contextlib import suppress

from ..clock import Clock
from ..database.ids import MARKER_PREFIX
from ..database.partition_key import PartitionKey
from ..database.store import TTL, Create, Document, Operation, Replace, Store, Upsert
from ..errors import CommitConflict, Doubtful, TransientFailure

FENCE = MARKER_PREFIX + "fence"
_SCHEMA = 1
_SECONDS = 86_400
"""The fence's time to live. It only has to outlast a run of a handler, which may have read that there is no fence."""
_HELD_UNTIL = "heldUntil"
HOLD_SECONDS = 2.0
"""How long a hold lasts if its commit never comes, as after a crash."""
_PAUSES = (0.01,) * 4 + (0.02,) * 8 + (0.1,) * 18
"""The seconds between the reads of a held fence. They add up to one hold, which is the longest that anyone waits."""


class FenceDocument:
    """The fence, as one run or one commit uses it. Every request can raise the store's `TransientFailure`."""

    __slots__ = ("_clock", "_own_hold", "partition", "store")

    def __init__(self, store: Store, partition: str, clock: Clock) -> None:
        self.store = store
        self.partition = partition
        self._clock = clock
        self._own_hold: str | None = None
        """The ETag of the fence that this object has written in order to hold it."""

    @property
    def has_room(self) -> bool:
        """False if the partition can hold only one document. Its writes then conflict without a fence."""
        key = PartitionKey.parse(self.store.partition_property)
        return not (key.includes_id or self.store.traits.has_unique_partition_key)

    async def read_when_free(
        self, bookmark: str | None, *, together_with: Sequence[str] = (), hold: bool = False
    ) -> Mapping[str, Document]:
        """Read the fence and other documents, once nobody else holds the fence. With `hold`, first take the hold."""
        ids = [FENCE, *together_with]
        stored = await self._read(ids, bookmark)

        for pause in _PAUSES:
            fence = stored.get(FENCE)
            if fence and fence.etag == self._own_hold:
                break

            if fence and fence.body.get(_HELD_UNTIL, 0) > self._clock.now().timestamp():
                await self._clock.sleep(pause)
            elif hold:
                await self._take_hold()
            else:
                break
            stored = await self._read(ids, bookmark)
        return stored

    async def advance(self, fence: Document | None) -> bool:
        """Give the fence a new ETag, and change nothing else. Return False if it has changed since it was read."""
        try:
            await self._write(conditional(fence_write(), fence))
        except CommitConflict:
            return False
        return True

    async def release(self) -> None:
        """End the hold of a commit that has failed. If that fails too, the hold expires."""
        if self._own_hold:
            with suppress(CommitConflict, TransientFailure):
                await self._write(Replace(FENCE, fence_write().body, self._own_hold))

    async def _take_hold(self) -> None:
        """The write has no condition, or it could lose as often as the commit. The next read shows who came last."""
        until = self._clock.now().timestamp() + HOLD_SECONDS
        etags = await self._write(Upsert(FENCE, {**fence_write().body, _HELD_UNTIL: until}))
        self._own_hold = etags[0] if etags else None

    async def _read(self, ids: Sequence[str], bookmark: str | None) -> Mapping[str, Document]:
        if len(ids) > 1:
            return await self.store.read_many(self.partition, ids, bookmark=bookmark)

        fence = await self.store.read(self.partition, FENCE, bookmark=bookmark)  # cheaper than a query
        return {FENCE: fence} if fence else {}

    async def _write(self, operation: Operation) -> Sequence[str]:
        try:
            return await self.store.commit(self.partition, [operation])
        except Doubtful as doubt:
            # `Doubtful` would say that the message may have been committed.
            raise TransientFailure(str(doubt), retry_after=doubt.retry_after) from doubt


def fence_write() -> Upsert:
    """Return the write that gives the fence a new ETag, and ends any hold."""
    return Upsert(FENCE, {"id": FENCE, "fenceSchema": _SCHEMA, TTL: _SECONDS})


def conditional(write: Upsert, stored: Document | None) -> Operation:
    """Return a write that fails unless the document is still as it was read."""
    return Replace(write.id, write.body, stored.etag) if stored else Create(write.id, write.body)
