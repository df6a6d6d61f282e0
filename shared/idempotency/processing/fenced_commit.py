"""Commits a batch that needs the fence, and decides what follows if another commit writes the fence first."""

from collections.abc import Awaitable, Callable, Mapping, Sequence

from ..database.store import Operation
from ..documents.fence import Fence
from ..documents.fence_document import FenceDocument, fence_write
from ..errors import CommitConflict
from .handler_run import Unit

_MAX_CHECKS = 4
"""How often a commit checks its reads and tries the fence, before its handlers run again.

A conflict on the fence does not show that a read has changed, and another check is faster than another run.
"""
_LOSSES_BEFORE_HOLD = 4
"""A check with a query is slower than its rivals, so each that it loses counts. Other commits lose by chance, and count
one loss for all their checks. If they held the fence sooner, a busy partition would spend its time waiting.
"""


class FencedCommit:
    def __init__(
        self,
        document: FenceDocument,
        units: Sequence[Unit],
        writes: Sequence[Operation],
        etags: Mapping[str, str],
        send: Callable[[Sequence[Operation]], Awaitable[None]],
    ) -> None:
        """`etags` has the ETags of the documents that earlier commits of the same group have written."""
        self._document = document
        self._messages = [unit.message for unit in units]
        self._writes = writes
        self._send = send
        self._fence = Fence(document, writes, etags)
        for unit in units:
            self._fence.add(unit.operations, unit.assumptions)

    async def run(self, is_frequent_removal: Callable[[], bool]) -> None:
        """Raises `FenceConflict`, `TooLarge`, or whatever `send` raises for one of the units' own writes."""
        fence = self._fence
        if not fence.is_needed:
            await self._send(self._writes)
            return

        fence.check_room()
        if not fence.needs_check:
            if is_frequent_removal():
                await self._document.read_when_free(None)
            await self._send([*self._writes, fence_write()])
        elif not await self._commit_as_checked_earlier():
            try:
                await self._check_and_commit()
            except Exception:
                await self._document.release()
                raise

    async def _commit_as_checked_earlier(self) -> bool:
        """Return False if the run was not checked before a call, or if that check is no longer enough."""
        operations = self._fence.checked_earlier()
        if operations is None:
            return False

        try:
            await self._send(operations)
        except CommitConflict as conflict:
            if self._is_unchanged_write(conflict, operations):
                raise  # Another check would not change this condition.
            return False
        return True

    async def _check_and_commit(self) -> None:
        bookmark = await self._document.store.latest_bookmark(self._document.partition)

        # A single run fails at once, because that makes the invocations of this worker take turns. A run with calls
        # takes no turns.
        fails_at_once = len(self._messages) == 1 and not (self._messages[0].claim or self._is_overtaken)
        max_checks = 1 if fails_at_once else _MAX_CHECKS

        for checks in range(1, max_checks + 1):
            operations = await self._fence.checked(bookmark, hold=self._is_overtaken)
            try:
                await self._send(operations)
            except CommitConflict as conflict:
                if self._is_own_write(conflict):
                    raise

                if checks == max_checks or self._fence.has_queries:
                    for message in self._messages:
                        message.lost_fences += 1
                if checks == max_checks:
                    raise self._fence.conflict(conflict) from conflict
                bookmark = conflict.bookmark or bookmark
            else:
                return

    def _is_own_write(self, conflict: CommitConflict) -> bool:
        """Whether the conflict is on one of the units' writes, which come before the fence."""
        return conflict.index < len(self._writes)

    def _is_unchanged_write(self, conflict: CommitConflict, sent: Sequence[Operation]) -> bool:
        """Like `_is_own_write`, but false for a write that the fence has made conditional."""
        return self._is_own_write(conflict) and sent[conflict.index] is self._writes[conflict.index]

    @property
    def _is_overtaken(self) -> bool:
        return any(message.lost_fences >= _LOSSES_BEFORE_HOLD for message in self._messages)
