"""What a run of the handler has read: one version of each document, and whether those versions were current."""

from collections.abc import Mapping, Sequence
from itertools import batched

from ..errors import PreconditionFailed
from ..storage.store import MOST_PLACES, Document, Store, Where, find, latest_bookmark, read_many


class StaleRead(PreconditionFailed):
    """A document is no longer as the handler read it."""

    def __init__(self, document: str, bookmark: str | None) -> None:
        super().__init__(f"Document {document} changed after it was read.", index=0, bookmark=bookmark)
        self.document = document


class Reads:
    """Serves consecutive runs of one group. Every method raises the store's `TransientFailure`."""

    def __init__(
        self,
        store: Store,
        partition: str,
        bookmark: str | None,
        uncommitted: Mapping[str, Document | None] | None = None,
    ) -> None:
        """`uncommitted` holds the writes of earlier messages of the group. They take precedence over the store."""
        self._uncommitted = {} if uncommitted is None else uncommitted
        self._store = store
        self._partition = partition
        self._bookmark = bookmark
        self._queries: list[tuple[Where, int, Mapping[str, str]]] = []
        self._requests = 0
        self._of_earlier_runs: dict[str, Document | None] = {}
        self._is_current = False
        self._latest: str | None = None
        self.documents: dict[str, Document | None] = {}
        """The stored documents that this run has read, by id. An absent one is None."""

    def start_run(self) -> None:
        """Begin an empty read set. A document that an earlier run has read is still loaded without a request."""
        self._of_earlier_runs |= self.documents
        self.documents, self._queries, self._requests = {}, [], 0

    def assume(self, documents: Mapping[str, Document]) -> None:
        """Add documents that were read before this run."""
        self.documents |= documents
        self._requests += 1

    @property
    def has_queries(self) -> bool:
        return bool(self._queries)

    def version(self, id: str) -> Document | None:
        """Return a document that has been loaded, or None if it is absent."""
        return self._uncommitted[id] if id in self._uncommitted else self.documents[id]

    async def load(self, id: str) -> None:
        """Read a document unless it is known. Of two concurrent reads, the first response counts."""
        if self._unknown([id]):
            self._requests += 1
            self.documents.setdefault(id, await self._store.read(self._partition, id, bookmark=self._bookmark))

    async def load_all(self, ids: Sequence[str]) -> None:
        """Like `load`, with one request for up to 100 documents."""
        unknown = self._unknown(ids)
        if len(unknown) == 1:
            await self.load(unknown[0])  # a point read is cheaper than a query
        else:
            for some in batched(unknown, MOST_PLACES):
                self._requests += 1
                self.documents |= {**dict.fromkeys(some), **await self.peek(some, self._bookmark)}

    def _unknown(self, ids: Sequence[str]) -> list[str]:
        """Take over what earlier runs have read of these documents, and return the ids that need a request."""
        missing = [id for id in ids if id not in self.documents and id not in self._uncommitted]
        self.documents |= {id: self._of_earlier_runs[id] for id in missing if id in self._of_earlier_runs}
        return [id for id in missing if id not in self.documents]

    async def load_matching(self, where: Where, limit: int) -> list[Document]:
        """Read the documents that match a filter, and return them with the others that this run knows.

        Those keep their version. What earlier runs have read is not used, because it may be older than a guard.
        """
        self._requests += 1
        limit += len(self.documents.keys() | self._uncommitted.keys())  # each may match in the store and not here
        found = await find(self._store, self._partition, where, limit=limit, bookmark=self._bookmark)
        self._queries.append((dict(where), limit, {document.id: document.etag for document in found}))
        for document in found:
            self.documents.setdefault(document.id, document)
        known = map(self.version, self.documents.keys() | self._uncommitted.keys())
        return [each for each in known if each]

    async def peek(self, ids: Sequence[str], bookmark: str | None) -> Mapping[str, Document]:
        """Read documents without adding them to the read set."""
        return await read_many(self._store, self._partition, ids, bookmark=bookmark)

    async def latest_bookmark(self) -> str | None:
        """The store's latest bookmark, requested once."""
        self._latest = self._latest or await latest_bookmark(self._store, self._partition)
        return self._latest

    async def confirm(self) -> None:
        """Raise `StaleRead` if a read missed a commit. Later reads are current, so one confirmation is enough."""
        if self._is_current or not (self.documents or self._queries):
            return
        bookmark = await self.latest_bookmark()
        if bookmark:
            self._bookmark, self._of_earlier_runs = bookmark, {}
            await self._read_again(bookmark)
        self._is_current = True

    async def confirm_simultaneous(self) -> None:
        """Raise `StaleRead` unless all reads were current at the same time.

        Even if the store has no lagging replicas, another message can commit between two requests.
        """
        if self._uncommitted:
            return  # the committer accepts the run only if it has read nothing from the store
        bookmark = await self.latest_bookmark() if self._requests else None
        if bookmark or self._requests > 1:
            await self._read_again(bookmark)

    async def _read_again(self, bookmark: str | None) -> None:
        for ids in batched(list(self.documents), MOST_PLACES):
            current = await self.peek(ids, bookmark)
            before = {id: document.etag for id in ids if (document := self.documents[id])}
            _compare(before, {id: document.etag for id, document in current.items()}, bookmark)
        for where, limit, etags in self._queries:
            found = await find(self._store, self._partition, where, limit=limit, bookmark=bookmark)
            if min(len(found), len(etags)) < limit:  # two truncated results need not be the same ones
                _compare(etags, {document.id: document.etag for document in found}, bookmark)


def _compare(before: Mapping[str, str], now: Mapping[str, str], bookmark: str | None) -> None:
    if changed := before.items() ^ now.items():
        raise StaleRead(min(changed)[0], bookmark)
