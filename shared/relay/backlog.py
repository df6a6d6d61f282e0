"""Queries the store for unsent outbox messages, in commit order."""

from collections.abc import Iterable
from datetime import UTC, datetime, timedelta

from ..idempotency import Document, OutboxStore, Unsent

EPOCH = datetime.fromtimestamp(0, UTC)
_PAGE = 100
"""The page size of `OutboxStore.unsent`. A commit has at most 99 outbox messages, so they always fit on one page."""


class Backlog:
    """Reads the unsent outbox messages that were committed up to a given time, page by page, in a single pass."""

    def __init__(self, store: OutboxStore, until: datetime) -> None:
        self._store = store
        self._until = until
        self._seen: set[tuple[str, str]] = set()
        self.position = EPOCH
        """The commit time at which the next page starts. A caller can move it forward to skip messages."""

    async def next_page(self) -> list[Unsent]:
        """Return the next messages, or an empty list at the end. Raises `TransientFailure`.

        The messages of one commit are never split across pages.
        """
        while page := entries_of(await self._store.unsent(self.position, self._until)):
            page.sort(key=lambda entry: (entry.staged_at, entry.sequence))
            self.position, full = page[-1].staged_at, len(page) == _PAGE
            # A full page may hold only part of its last commit. The query returns a commit's messages in any order, so
            # leave that whole commit for the next page, where it can be sorted.
            cut = full and page[0].staged_at < self.position
            page = [entry for entry in page if not cut or entry.staged_at < self.position]
            new = [entry for entry in page if (entry.partition, entry.id) not in self._seen]
            self._seen = {(entry.partition, entry.id) for entry in page}
            if new or not full:
                return new
            if not cut:
                self.position += timedelta(microseconds=1)
        return []


def entries_of(documents: Iterable[tuple[str, Document]]) -> list[Unsent]:
    """Parse (partition, document) pairs, and return those that are unsent outbox messages."""
    read = [Unsent.read(document.body, partition=partition, etag=document.etag) for partition, document in documents]
    return [entry for entry in read if entry]
