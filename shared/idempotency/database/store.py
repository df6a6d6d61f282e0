"""The interface that a database must implement so that a marker and its documents are committed together.

The same contract tests run against every store. A bookmark is an opaque token, such as a Cosmos DB session token, that
makes a read see a particular write.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any, NamedTuple, Protocol

type Body = Mapping[str, Any]
"""A document's JSON fields, including `id`."""
TTL = "ttl"
"""The field of a written body that sets its time to live in seconds, unless the operation sets one."""
COSMOS_FIELDS = frozenset({"_rid", "_self", "_etag", "_ts", "_attachments", "_lsn"})
"""The fields that Cosmos DB adds to every document."""
type Where = Mapping[str, str | int | float | bool | None]
"""The field values that a document must have. A dot in a name selects a nested field."""

type Place = tuple[str, str]
"""The partition and id of a document."""
MAX_DOCUMENTS_PER_READ = 100
"""The maximum number of documents that one request reads."""
MAX_OPERATIONS = 100
"""Both Cosmos DB and Table storage accept this many operations in a batch."""


@dataclass(frozen=True, slots=True)
class Document:
    """A document that was read from a store, with its `id`, its fields in `body`, and its `etag`."""

    id: str
    """The id, which is unique within its partition."""
    body: Body
    """The document's fields, without the store's system fields."""
    etag: str
    """The ETag, which changes with every write of the document."""
    ttl: int | None = field(default=None, compare=False)
    """The seconds from the document's last write until it expires, or None if it has no time to live."""

    @property
    def whole(self) -> Body:
        """The body including its `ttl`. Write this back to keep the document unchanged."""
        return self.body if self.ttl is None else {**self.body, TTL: self.ttl}


@dataclass(frozen=True, slots=True)
class AnyOf:
    """A query that only has to show which versions exist of the documents that satisfy one of the filters."""

    filters: Sequence[Where]


class SeparateReads(dict[str, Document]):
    """A result of `read_many` that took one request for each id, so it may show only part of a commit."""


class SeparatePages(list[Document]):
    """A result of `find` that took several requests, so it may miss a match that has moved between two of them."""


@dataclass(frozen=True, slots=True)
class Create:
    """Create a document. The commit fails if the document exists."""

    id: str
    body: Body
    ttl: int | None = None
    """The seconds until the document expires, or None if it never expires."""


@dataclass(frozen=True, slots=True)
class Upsert:
    """Create or overwrite a document."""

    id: str
    body: Body


@dataclass(frozen=True, slots=True)
class Replace:
    """Overwrite a document. The commit fails unless the document still has this ETag."""

    id: str
    body: Body
    etag: str
    ttl: int | None = None
    """The seconds until the document expires, or None if it never expires."""


@dataclass(frozen=True, slots=True)
class Delete:
    """Remove a document."""

    id: str
    etag: str | None
    """The ETag that was read, or None if the same commit creates the document."""


type Operation = Create | Upsert | Replace | Delete
"""One write of a commit."""


class Traits(NamedTuple):
    """How one database differs from another. Some answers are known only after the store's first request."""

    account: str = ""
    """The host name of the store's account, if it has one."""
    is_strongly_consistent: bool = False
    """Whether every read sees all commits so far, whichever process made them."""
    absence_guards_conflict: bool = False
    """Whether two commits conflict if both guard the same absent document."""
    has_unique_partition_key: bool = False
    """Whether a unique key allows only one document in a partition."""


class Store(Protocol):
    """A database with atomic writes within one partition.

    Reads must be monotonic within a process: they see everything that earlier reads and commits saw. Otherwise a
    duplicate could see its own documents, miss its marker and be rejected.
    """

    @property
    def partition_property(self) -> str:
        """The partition key in the format of `PartitionKey.parse`. The store adds the key's fields to each document."""
        ...

    @property
    def traits(self) -> Traits: ...

    async def read(self, partition: str, id: str, *, bookmark: str | None = None) -> Document | None:
        """Return the document, or None if it is absent or has expired, even if it has not been purged yet.

        If `bookmark` comes from a failed commit, the read sees the conflicting write. Raises `TransientFailure`.
        """
        ...

    async def read_many(
        self, partition: str, ids: Sequence[str], *, bookmark: str | None = None
    ) -> Mapping[str, Document]:
        """Read up to 100 documents of one partition, like `read`. Absent documents are omitted.

        Use one request, so that the documents were current at the same time. Otherwise return `SeparateReads`.
        """
        ...

    async def read_across(self, places: Sequence[Place]) -> Mapping[Place, Document]:
        """Read up to 100 documents from several partitions, like `read`. The result may show part of a commit."""
        ...

    async def commit(self, partition: str, operations: Sequence[Operation]) -> Sequence[str]:
        """Apply all operations in order, or none. Returns their new ETags, with an empty string for a deletion.

        Raises `Conflict` or `PreconditionFailed` with the failed operation's index, `TooLarge` or `Malformed` before
        sending, `Doubtful` if the response was lost, and `TransientFailure` for other temporary errors.
        """
        ...

    async def latest_bookmark(self, partition: str) -> str | None:
        """Return a bookmark with which a read sees every commit to the partition so far.

        Return None if reads are always current.
        """
        ...

    async def find(
        self, partition: str, where: Where | AnyOf, *, limit: int, bookmark: str | None = None
    ) -> Sequence[Document]:
        """Return up to `limit` documents of the partition that satisfy `documents.filters.matches`, in any order.

        For `AnyOf`, only their ids and ETags are used, so the store may leave out their fields.
        Return `SeparatePages` if the query took more than one page, even if the others were empty.
        """
        ...


class OutboxStore(Store, Protocol):
    """A store that finds unsent outbox messages across partitions."""

    async def unsent(self, since: datetime, until: datetime) -> Sequence[tuple[str, Document]]:
        """Return the oldest 100 outbox documents whose `unsent` (Unix time) is in the range, with their partitions.

        Raises `TransientFailure`.
        """
        ...


class ClaimStore(Store, Protocol):
    """A store that finds open claims, which are the markers of messages with unfinished external calls."""

    async def claimed(self, since: datetime, until: datetime) -> Sequence[tuple[str, Document]]:
        """Return the oldest 100 markers of any partition whose `claimedUntil` is in the range, like `unsent`."""
        ...


class Listing(NamedTuple):
    partitions: set[str]
    left_out: int = 0
    """The matching documents that are in none of them, because their partition key is missing or mistyped."""


class ListedStore(Store, Protocol):
    """A store that lists its partitions, for a timer with `for_each=`."""

    async def partitions(self, where: Where) -> Listing:
        """Return every partition in which `find` would find a document. Raises `TransientFailure`."""
        ...


async def read_latest(store: Store, partition: str, id: str) -> Document | None:
    """Read the current document, whichever process wrote it. Use this if no conditional write checks the result."""
    return await store.read(partition, id, bookmark=await store.latest_bookmark(partition))
