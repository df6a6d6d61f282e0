"""Finds out before an external call what would otherwise fail the commit after it. A call cannot be undone."""

from collections.abc import Set

from ..database.store import Operation
from ..markers.tombstones import existing
from .conflicts import DocumentConflict, already_exists
from .fence import Assumptions, Fence, FenceConflict
from .fence_document import FenceDocument
from .reads import Reads


class ChecksBeforeCalls:
    """The checks of one run, which must not overlap. Each raises the store's `TransientFailure`."""

    def __init__(self, reads: Reads, fence: FenceDocument) -> None:
        self._reads = reads
        self._fence = fence
        self._found_absent: set[str] = set()
        self._early_fence: Operation | None = None
        self._checked_extent: tuple[int, int] | None = None

    async def check_absent(self, ids: Set[str]) -> None:
        """Raise `AlreadyExists` if one of the documents that the run creates exists."""
        if unchecked := sorted(ids - self._found_absent):
            found = await self._reads.peek(unchecked, await self._reads.latest_bookmark())
            if taken := next(filter(existing, found.values()), None):
                raise already_exists(taken.id)
            self._found_absent.update(unchecked)

    async def check_reads(self) -> None:
        """Raise `DocumentConflict` if a read is outdated. Once the reads have held, this does nothing."""
        if self._early_fence:
            return

        reads = self._reads
        extent = self._extent
        fence = Fence(self._fence, (), {})
        fence.add((), Assumptions(reads.versions_beside_queries, list(reads.queries)))

        try:
            [self._early_fence] = await fence.checked(await reads.latest_bookmark())
        except FenceConflict as conflict:
            raise DocumentConflict(conflict, conflict.document) from conflict
        self._checked_extent = extent

    @property
    def early_fence(self) -> Operation | None:
        """The write of the fence as it was at the check of the reads, unless the run has read more since."""
        return self._early_fence if self._checked_extent == self._extent else None

    @property
    def _extent(self) -> tuple[int, int]:
        """How much the run has read. Neither number ever falls."""
        return len(self._reads.documents), len(self._reads.queries)
