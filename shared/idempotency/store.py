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
    """The members that were written, without the store's own."""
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
    """Write a document that must not be there yet."""

    id: str
    body: Body
    ttl: int | None = None
    """Seconds after which the document is gone; None keeps it for ever."""


@dataclass(frozen=True, slots=True)
class Upsert:
    """Write a document whether or not it is there."""

    id: str
    body: Body


@dataclass(frozen=True, slots=True)
class Replace:
    """Overwrite the version of a document that was read."""

    id: str
    body: Body
    etag: str
    ttl: int | None = None
    """As of `Create`."""


@dataclass(frozen=True, slots=True)
class Delete:
    """Remove a document."""

    id: str
    etag: str | None
    """The version that was read; None for what the same commit has created."""


type Operation = Create | Upsert | Replace | Delete


class Store(Protocol):
    """A database with atomic writes inside one partition.

    Reads never go backwards within a process: what one read or commit of it has met, a later read sees too. A refusal
    stands on that, for it reads the marker after the handler has read what made it refuse.
    """

    @property
    def partition_property(self) -> str:
        """The partition key, as `PartitionKey.parse` reads it. The store adds its fields to every document."""
        ...

    async def read(self, partition: str, id: str, *, bookmark: str | None = None) -> Document | None:
        """The document, or None when it is absent or has expired, whatever the database's clean-up is up to.

        `bookmark` comes from a failed commit: the read sees at least what that commit met.
        Raises `TransientFailure`.
        """
        ...

    async def read_many(
        self, partition: str, ids: Sequence[str], *, bookmark: str | None = None
    ) -> Mapping[str, Document]:
        """Those of the documents that are there, by id, in one request; otherwise as `read`. At most 100 ids."""
        ...

    async def read_across(self, places: Sequence[Place]) -> Mapping[Place, Document]:
        """Documents of several partitions, those that are there, in as few requests as pay off; otherwise as `read`. At
        most 100 places."""
        ...

    async def commit(self, partition: str, operations: Sequence[Operation]) -> Sequence[str]:
        """Apply all operations in order, or none. Answers the new etag of each document, in that order; an empty text
        for one that was removed.

        Raises `Conflict` or `PreconditionFailed` with the index of the operation that failed, `TooLarge` or `Malformed`
        before anything is sent, `Doubtful` when the answer was lost, `TransientFailure` for the rest that time may
        heal.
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
    """A store that finds what was published and has not been sent, in whatever partition."""

    async def unsent(self, since: datetime, until: datetime) -> Sequence[tuple[str, Document]]:
        """The first 100 documents of type `outbox` whose member `unsent` (seconds since 1970, UTC) lies between, each
        with its partition, from the oldest on. Raises `TransientFailure`."""
        ...


class ClaimStore(Store, Protocol):
    """A store that finds claims that nobody has confirmed, in whatever partition."""

    async def claimed(self, since: datetime, until: datetime) -> Sequence[tuple[str, Document]]:
        """As `OutboxStore.unsent`, of documents of type `marker` by their member `claimedUntil`."""
        ...


class IndexedStore(Store, Protocol):
    """A store that finds documents by a member that is indexed, in whatever partition.

    For members that are texts, of documents without a time to live. Values compare as texts do. Every call raises
    `TransientFailure`.
    """

    async def lowest(self, member: str, *, above: str, below: str) -> str | None:
        """The lowest value between two others, which are not meant themselves; None where there is none."""
        ...

    async def highest(self, member: str) -> str | None:
        """The highest value; None where no document has the member."""
        ...

    def having(self, member: str, value: str) -> AsyncIterator[Document]:
        """All documents with a value, in no order, read a page at a time."""
        ...
