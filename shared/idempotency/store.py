"""The port to a database: what a store must offer so that a marker and its documents are committed together.

One contract suite holds every store to it.
"""

from collections.abc import AsyncIterator, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any, Protocol

type Body = Mapping[str, Any]
"""A document's JSON fields, including `id`."""
TTL = "ttl"
"""The field of a written body that sets its time to live in seconds, unless the operation sets one."""
type Where = Mapping[str, str | int | float | bool | None]
"""Required field values. A dot in a name selects a nested field."""

type Place = tuple[str, str]
"""Where a document is: its partition and its id."""
MOST_PLACES = 100
"""That one request reads."""


@dataclass(frozen=True, slots=True)
class Document:
    """A stored document as a store read it."""

    id: str
    """Unique within its partition."""
    body: Body
    """The document's fields, without the store's system fields."""
    etag: str
    """Changes with every write of the document."""
    ttl: int | None = field(default=None, compare=False)
    """Seconds from its last write until it expires, if it has a time to live."""

    @property
    def whole(self) -> Body:
        """The body with its `ttl`: write this back to keep the document as it is."""
        return self.body if self.ttl is None else {**self.body, TTL: self.ttl}


@dataclass(frozen=True, slots=True)
class Create:
    """Create a document. Fails if it exists."""

    id: str
    body: Body
    ttl: int | None = None
    """Seconds until the document expires; None for never."""


@dataclass(frozen=True, slots=True)
class Upsert:
    """Create or overwrite a document."""

    id: str
    body: Body


@dataclass(frozen=True, slots=True)
class Replace:
    """Overwrite the version of a document that was read."""

    id: str
    body: Body
    etag: str
    ttl: int | None = None
    """Seconds until the document expires; None for never."""


@dataclass(frozen=True, slots=True)
class Delete:
    """Remove a document."""

    id: str
    etag: str | None
    """The ETag that was read; None if the same commit creates the document."""


type Operation = Create | Upsert | Replace | Delete


class Store(Protocol):
    """A database with atomic writes within one partition.

    Reads must be monotonic within a process: they see everything that earlier reads and commits saw. Otherwise a
    duplicate could see its own documents, miss its marker and be rejected.
    """

    @property
    def partition_property(self) -> str:
        """The partition key, as `PartitionKey.parse` reads it. The store adds its fields to every document."""
        ...

    async def read(self, partition: str, id: str, *, bookmark: str | None = None) -> Document | None:
        """The document, or None if it is absent or expired, even if not yet purged.

        With the `bookmark` of a failed commit, the read sees the conflicting write. Raises `TransientFailure`.
        """
        ...

    async def read_many(
        self, partition: str, ids: Sequence[str], *, bookmark: str | None = None
    ) -> Mapping[str, Document]:
        """Like `read`, for up to 100 ids in one request. Absent documents are omitted."""
        ...

    async def read_across(self, places: Sequence[Place]) -> Mapping[Place, Document]:
        """Like `read_many`, for up to 100 documents in several partitions."""
        ...

    async def commit(self, partition: str, operations: Sequence[Operation]) -> Sequence[str]:
        """Apply all operations in order, or none. Returns their new ETags, with an empty string for a deletion.

        Raises `Conflict` or `PreconditionFailed` with the failed operation's index, `TooLarge` or `Malformed` before
        sending, `Doubtful` if the response was lost, and `TransientFailure` for other temporary errors.
        """
        ...


class ReplicatedStore(Store, Protocol):
    """A store whose reads can miss a recent commit of another process."""

    async def latest_bookmark(self, partition: str) -> str | None:
        """A bookmark that covers every commit to the partition so far; None if reads are always current."""
        ...


class FilteringStore(Store, Protocol):
    """A store that supports `UnitOfWork.find`."""

    async def find(
        self, partition: str, where: Where, *, limit: int, bookmark: str | None = None
    ) -> Sequence[Document]:
        """Up to `limit` documents of the partition that satisfy `work.filters.matches`, in any order."""
        ...


class OutboxStore(Store, Protocol):
    """A store that finds unsent outbox messages across partitions."""

    async def unsent(self, since: datetime, until: datetime) -> Sequence[tuple[str, Document]]:
        """The oldest 100 outbox documents whose `unsent` (Unix time) is in the range, with their partitions.

        Raises `TransientFailure`.
        """
        ...


class ClaimStore(Store, Protocol):
    """A store that finds open claims across partitions."""

    async def claimed(self, since: datetime, until: datetime) -> Sequence[tuple[str, Document]]:
        """Like `OutboxStore.unsent`, for markers by `claimedUntil`."""
        ...


class IndexedStore(Store, Protocol):
    """A store that queries an indexed string field across partitions, in documents without a TTL.

    Any method can raise `TransientFailure`.
    """

    async def lowest(self, member: str, *, above: str, below: str) -> str | None:
        """The lowest value between two exclusive bounds, or None."""
        ...

    async def highest(self, member: str) -> str | None:
        """The highest value, or None if no document has the field."""
        ...

    def having(self, member: str, value: str) -> AsyncIterator[Document]:
        """All documents with a value, in no order, read a page at a time."""
        ...
