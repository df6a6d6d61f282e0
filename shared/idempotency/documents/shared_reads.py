"""The partitions of one batch, side by side: they share no commit, but what they read at one moment is one request."""

import asyncio
from collections.abc import Mapping, Sequence

from .. import store_features
from ..errors import TransientFailure
from ..store import MOST_PLACES, Document, Operation, Place, Store, Where

_REQUESTS_AT_ONCE = 8
"""Enough to hide a round trip, few enough for one connection pool and one instance."""


class SharedReads:
    """The `Store` that they see."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self.partition_property = getattr(store, "partition_property", "")
        self._turns = asyncio.Semaphore(_REQUESTS_AT_ONCE)
        self._asked: list[Place] = []
        self._answer: asyncio.Task[Mapping[Place, Document]] | None = None
        self._apart = False  # once a shared request has failed: one partition in trouble does not hold up the others

    async def read(self, partition: str, id: str, *, bookmark: str | None = None) -> Document | None:
        """As `Store.read`. Shares a request with all others that ask before the event loop turns to what is new."""
        if bookmark or self._apart:
            async with self._turns:
                return await self._store.read(partition, id, bookmark=bookmark)
        if self._answer is None or len(self._asked) == MOST_PLACES:
            self._asked = []
            self._answer = asyncio.create_task(self._ask(self._asked))
        self._asked.append((partition, id))
        found = await asyncio.shield(self._answer)  # one that is cancelled does not take the others with it
        return found.get((partition, id))

    async def read_many(
        self, partition: str, ids: Sequence[str], *, bookmark: str | None = None
    ) -> Mapping[str, Document]:
        """As `Store.read_many`, in its turn."""
        async with self._turns:
            return await store_features.read_many(self._store, partition, ids, bookmark=bookmark)

    async def read_across(self, places: Sequence[Place]) -> Mapping[Place, Document]:
        """As `Store.read_across`, in its turn."""
        async with self._turns:
            return await store_features.read_across(self._store, places)

    async def find(
        self, partition: str, where: Where, *, limit: int, bookmark: str | None = None
    ) -> Sequence[Document]:
        """As `FilteringStore.find`, in its turn."""
        async with self._turns:
            return await store_features.find(self._store, partition, where, limit=limit, bookmark=bookmark)

    async def latest_bookmark(self, partition: str) -> str | None:
        """As `ReplicatedStore.latest_bookmark`, in its turn."""
        async with self._turns:
            return await store_features.latest_bookmark(self._store, partition)

    async def commit(self, partition: str, operations: Sequence[Operation]) -> Sequence[str]:
        """As `Store.commit`, in its turn."""
        async with self._turns:
            return await self._store.commit(partition, operations)

    async def _ask(self, places: Sequence[Place]) -> Mapping[Place, Document]:
        if self._asked is places:
            self._answer = None  # whoever asks from now on is the next
        if len(places) == 1:
            async with self._turns:
                document = await self._store.read(*places[0])
            return {places[0]: document} if document else {}
        try:
            return await self.read_across(places)
        except TransientFailure:
            self._apart = True
            raise
