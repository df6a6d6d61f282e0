"""Documents and markers in Azure Cosmos DB for NoSQL, committed together in one transactional batch.

A commit is one request. The SDK repeats little here (see `cosmos_account`), and its batch layer repeats nothing: what
time may heal is the consumer's to wait out, with the marker telling apart a lost answer and somebody else's commit.
"""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Mapping, Sequence
from contextlib import aclosing, suppress
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any

from azure.core.exceptions import AzureError
from azure.cosmos.aio import ContainerProxy

from ..idempotency import (
    Clock,
    CommitConflict,
    Create,
    Delete,
    Document,
    Hook,
    Operation,
    Place,
    Replace,
    SystemClock,
    Upsert,
    silent,
)
from ..idempotency.partition_key import PartitionKey
from ..idempotency.store import Where
from ..idempotency.work.filters import matches
from . import cosmos_sql
from .cosmos_errors import commit_failure, is_absence, partition_failure, read_failure, status_of
from .cosmos_paging import READ_SECONDS, Query
from .cosmos_round_trips import RoundTrips
from .cosmos_session import Session
from .items import (
    MOST_WAITING,
    Intake,
    Limits,
    check_id,
    check_ids,
    check_partition,
    check_places,
    document_of,
    has_expired,
)

_LIMITS = Limits()
_ALWAYS_CURRENT = frozenset({"Strong", "BoundedStaleness"})
"""These levels read from a quorum of the write region, which is where the client reads."""
_BARRIER = Delete("marker-barrier", '"never"')
"""A write that always fails, and so changes nothing. No document has this id."""
_FEWEST_IN_A_QUERY = 8
"""For each physical partition, since every one of them answers. Reading a small document by its place costs 1 RU. A
query costs 2.3 and more in each of them, but little for each document: 25 were seen to cost 7 to 9
(azure-cosmos-dotnet-v3, discussion 3610)."""
_COMMIT_SECONDS = 10.0
"""The service ends a batch after 5 s ("Transactional batch operations"); twice that, and far below a lock of 60 s."""


@dataclass(frozen=True, slots=True, kw_only=True)
class CosmosStore:
    """A `Store` over one container.

    Expiry is judged by `clock` as well as by the database. Where they differ, a document is gone as soon as either says
    so; a create that still meets it is then a conflict whose marker cannot be read, which the consumer waits out. The
    difference is seconds and retention is days.
    """

    container: ContainerProxy
    """Of an open client, checked with `open_container`."""
    partition_property: str
    """The container's partition key, such as `orderId`; see `PartitionKey.parse`. The store adds it to documents."""
    clock: Clock = field(default_factory=SystemClock)
    """Judges expiry and measures calls."""
    hook: Hook = silent
    """Told of every round trip."""
    read_seconds: float = READ_SECONDS
    """A read without an answer by then is a `TransientFailure`."""
    commit_seconds: float = _COMMIT_SECONDS
    """A commit without an answer by then is `Doubtful`."""
    _session: Session = field(init=False, repr=False, compare=False, default_factory=Session)

    @property
    def _key(self) -> PartitionKey:
        return PartitionKey.parse(self.partition_property)

    async def read(self, partition: str, id: str, *, bookmark: str | None = None) -> Document | None:
        """As `Store.read`. `bookmark` is a session token, which the SDK would not carry over from a batch by itself."""
        check_partition(partition)
        check_id(id)
        trips = RoundTrips("read", self.container.id, self.clock, self._session)
        key, token = self._key.value(partition), self._session.token(bookmark)
        try:
            async with asyncio.timeout(self.read_seconds):
                item = await self.container.read_item(id, key, session_token=token, **trips.hooks)
        except (AzureError, OSError) as error:
            if is_absence(error):
                return None
            if failure := read_failure(error):
                raise failure from error
            raise
        finally:
            trips.report(self.hook)
        if has_expired(item, item["_ts"], self.clock.now().timestamp()):
            return None
        return document_of(item, item["_etag"])

    async def read_many(
        self, partition: str, ids: Sequence[str], *, bookmark: str | None = None
    ) -> Mapping[str, Document]:
        """As `Store.read_many`: a query inside the partition, which ids answer from the index."""
        check_ids(partition, ids)
        found = self._query("read_many", cosmos_sql.by_ids(ids), partition, bookmark=bookmark, page_size=len(ids))
        return {document.id: document async for document in found}

    async def find(
        self, partition: str, where: Where, *, limit: int, bookmark: str | None = None
    ) -> Sequence[Document]:
        """As `FilteringStore.find`. A field that is not indexed costs a scan of the partition."""
        check_partition(partition)
        documents: list[Document] = []
        query = self._query("find", cosmos_sql.by_fields(where), partition, bookmark=bookmark, page_size=limit)
        async with aclosing(query) as found:
            async for document in found:
                if matches(document.whole, where):
                    documents.append(document)
                if len(documents) == limit:
                    break
        return documents

    async def latest_bookmark(self, partition: str) -> str | None:
        """As `ReplicatedStore.latest_bookmark`. Only a write is sure to reach the primary replica."""
        if self.container.client_connection.default_headers.get("x-ms-consistency-level") in _ALWAYS_CURRENT:
            return None
        with suppress(CommitConflict):
            await self._execute("bookmark", partition, [_BARRIER])
        return self._session.token()

    async def read_across(self, places: Sequence[Place]) -> Mapping[Place, Document]:
        """As `Store.read_across`: a query that every physical partition answers from its index."""
        check_places(places)
        if len(places) < _FEWEST_IN_A_QUERY * await self._physical_partitions():
            each = await asyncio.gather(*(self.read(partition, id) for partition, id in places))
            return {place: document for place, document in zip(places, each, strict=True) if document}
        found = self._query("read_many", cosmos_sql.by_places(places, self._key))
        return {(self._key.of(document.body), document.id): document async for document in found}

    async def _physical_partitions(self) -> int:
        """As the SDK remembers them."""
        try:
            async with asyncio.timeout(self.read_seconds):
                return len([each async for each in self.container.read_feed_ranges()])
        except (AzureError, OSError) as error:
            if failure := read_failure(error):
                raise failure from error
            raise

    async def commit(self, partition: str, operations: Sequence[Operation]) -> Sequence[str]:
        """As `Store.commit`."""
        return await self._execute("commit", partition, operations)

    async def _execute(self, name: str, partition: str, operations: Sequence[Operation]) -> Sequence[str]:
        bodies = Intake(self.partition_property, _LIMITS).bodies(partition, operations)
        batch = list(map(_sdk_operation, operations, bodies))
        trips = RoundTrips(name, self.container.id, self.clock, self._session)
        # Without a token, the SDK hashes the partition key in Python to choose one: a tenth of the call's CPU time.
        key, token = self._key.value(partition), self._session.token()
        decided: int | None = None
        try:
            async with asyncio.timeout(self.commit_seconds):
                results = await self.container.execute_item_batch(batch, key, session_token=token, **trips.hooks)
        except (AzureError, OSError) as error:
            decided = status_of(error)
            failure = partition_failure(error, self.container.id, self._key, partition)
            if failure := failure or commit_failure(error, sent=trips.sent):
                raise failure from error
            raise
        finally:
            trips.report(self.hook, decided)
        return [result.get("eTag", "") for result in results]

    async def unsent(self, since: datetime, until: datetime) -> Sequence[tuple[str, Document]]:
        """As `OutboxStore.unsent`."""
        return await self._waiting("outbox", "unsent", since, until)

    async def claimed(self, since: datetime, until: datetime) -> Sequence[tuple[str, Document]]:
        """As `ClaimStore.claimed`."""
        return await self._waiting("marker", "claimedUntil", since, until)

    async def lowest(self, member: str, *, above: str, below: str) -> str | None:
        """As `IndexedStore.lowest`. The index of the member answers it, and `highest`."""
        query = f"SELECT TOP 1 * FROM c WHERE c.{member} > @above AND c.{member} < @below ORDER BY c.{member}"  # noqa: S608 - a name of ours
        return await _first(member, self._query("lowest", (query, {"above": above, "below": below}), patient=True))

    async def highest(self, member: str) -> str | None:
        """As `IndexedStore.highest`."""
        query = f"SELECT TOP 1 * FROM c WHERE c.{member} > @above ORDER BY c.{member} DESC"  # noqa: S608 - as above
        return await _first(member, self._query("highest", (query, {"above": ""}), patient=True))

    def having(self, member: str, value: str) -> AsyncIterator[Document]:
        """As `IndexedStore.having`."""
        query = f"SELECT * FROM c WHERE c.{member} = @value"  # noqa: S608 - as above
        return self._query("having", (query, {"value": value}), patient=True)

    async def _waiting(
        self, type: str, member: str, since: datetime, until: datetime
    ) -> Sequence[tuple[str, Document]]:
        """A query over all partitions, which the index of the member answers.

        No second page of a query is asked for: what is marked meanwhile might make it skip others.
        """
        query = (
            f"SELECT TOP {MOST_WAITING} * FROM c WHERE c.type = @type "  # noqa: S608 - a number and names of ours
            f"AND c.{member} >= @since AND c.{member} <= @until ORDER BY c.{member}"
        )
        values = {"type": type, "since": since.timestamp(), "until": until.timestamp()}
        found = self._query(member, (query, values), page_size=MOST_WAITING)
        return [(self._key.of(document.body), document) async for document in found]

    async def _query(
        self,
        operation: str,
        sql: cosmos_sql.Sql,
        partition: str | None = None,
        *,
        patient: bool = False,
        **options: Any,
    ) -> AsyncGenerator[Document]:
        """The results that have not expired. `patient`: wait out throttling of the first page too."""
        query = Query(
            self.container,
            *sql,
            partition_key=None if partition is None else self._key.value(partition),
            page_seconds=self.read_seconds,
            retry_first_page=patient,
            operation=operation,
            session=self._session,
            clock=self.clock,
            hook=self.hook,
            **options,
        )
        async with aclosing(query.items()) as items:
            async for item in items:
                if not has_expired(item, item["_ts"], self.clock.now().timestamp()):
                    yield document_of(item, item["_etag"])


async def _first(member: str, documents: AsyncIterator[Document]) -> str | None:
    values = [str(document.body[member]) async for document in documents]
    return values[0] if values else None


def _sdk_operation(operation: Operation, body: Mapping[str, Any] | None) -> tuple[Any, ...]:
    """Made anew for every commit: the SDK takes the etag out of what it is given."""
    match operation:
        case Create():
            return ("create", (body,))
        case Upsert():
            return ("upsert", (body,))
        case Replace(id=id, etag=etag):
            return ("replace", (id, body), {"if_match_etag": etag})
        case Delete(id=id, etag=None):
            return ("delete", (id,))
        case Delete(id=id, etag=etag):
            return ("delete", (id,), {"if_match_etag": etag})
