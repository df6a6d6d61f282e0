"""A store that is opened by the first call that needs it, so that a failed start is waited out like any outage.

Opening at the start of the process would make a database that is down, or a setting that is missing, fail every
invocation at once: the broker would deliver each message ten times within seconds and dead-letter the whole queue.
"""

import asyncio
import logging
from collections.abc import AsyncIterator, Callable, Coroutine, Mapping, Sequence
from datetime import datetime
from typing import Any, Protocol

from ..idempotency import (
    ClaimStore,
    Document,
    IndexedStore,
    Operation,
    OutboxStore,
    Place,
    TransientFailure,
    store_features,
)
from ..idempotency.store import Where
from .errors import ContainerUnusable

_log = logging.getLogger("idempotency.store")


class SearchedStore(OutboxStore, ClaimStore, IndexedStore, Protocol):
    """A store that finds things in whatever partition."""


class LateStore:
    """A `SearchedStore` in front of one that may not be open yet. Belongs to one event loop."""

    def __init__(
        self, open_store: Callable[[], Coroutine[Any, Any, SearchedStore]], partition_property: str = ""
    ) -> None:
        """`partition_property`: that of the store. Required for numeric and hierarchical keys.

        `open_store` raises `TransientFailure` when it cannot; the next call tries again. Whatever else it raises is
        taken for transient as well: it is no fault of the messages, which wait until somebody has mended it. Its class
        is told and its text is not, for an SDK's may quote what it was given.
        """
        self._open_store = open_store
        self._logged = ""
        self.partition_property = partition_property
        self._opening: asyncio.Task[SearchedStore] | None = None
        self._store: SearchedStore | None = None

    async def read(self, partition: str, id: str, *, bookmark: str | None = None) -> Document | None:
        """As `Store.read`."""
        store = await self._opened()
        return await store.read(partition, id, bookmark=bookmark)

    async def read_many(
        self, partition: str, ids: Sequence[str], *, bookmark: str | None = None
    ) -> Mapping[str, Document]:
        """As `Store.read_many`."""
        store = await self._opened()
        return await store_features.read_many(store, partition, ids, bookmark=bookmark)

    async def read_across(self, places: Sequence[Place]) -> Mapping[Place, Document]:
        """As `Store.read_across`."""
        store = await self._opened()
        return await store_features.read_across(store, places)

    async def find(
        self, partition: str, where: Where, *, limit: int, bookmark: str | None = None
    ) -> Sequence[Document]:
        """As `FilteringStore.find`."""
        return await store_features.find(await self._opened(), partition, where, limit=limit, bookmark=bookmark)

    async def latest_bookmark(self, partition: str) -> str | None:
        """As `ReplicatedStore.latest_bookmark`."""
        return await store_features.latest_bookmark(await self._opened(), partition)

    async def commit(self, partition: str, operations: Sequence[Operation]) -> Sequence[str]:
        """As `Store.commit`."""
        store = await self._opened()
        return await store.commit(partition, operations)

    async def unsent(self, since: datetime, until: datetime) -> Sequence[tuple[str, Document]]:
        """As `OutboxStore.unsent`."""
        store = await self._opened()
        return await store.unsent(since, until)

    async def claimed(self, since: datetime, until: datetime) -> Sequence[tuple[str, Document]]:
        """As `ClaimStore.claimed`."""
        store = await self._opened()
        return await store.claimed(since, until)

    async def lowest(self, member: str, *, above: str, below: str) -> str | None:
        """As `IndexedStore.lowest`."""
        store = await self._opened()
        return await store.lowest(member, above=above, below=below)

    async def highest(self, member: str) -> str | None:
        """As `IndexedStore.highest`."""
        store = await self._opened()
        return await store.highest(member)

    async def having(self, member: str, value: str) -> AsyncIterator[Document]:
        """As `IndexedStore.having`."""
        store = await self._opened()
        async for document in store.having(member, value):
            yield document

    async def _opened(self) -> SearchedStore:
        """All that wait share one attempt: none waits longer than it takes, and none is cancelled for another."""
        if self._store is None:
            if self._opening is None or _failed(self._opening):
                self._opening = asyncio.create_task(self._open())
            self._store = await asyncio.shield(self._opening)
            self.partition_property = self.partition_property or getattr(self._store, "partition_property", "")
        return self._store

    async def _open(self) -> SearchedStore:
        try:
            return await self._open_store()
        except TransientFailure:
            raise
        except ContainerUnusable as error:
            if str(error) != self._logged:
                self._logged = str(error)
                _log.error("The container cannot be used: %s", error)
            raise TransientFailure(str(error)) from error
        except Exception as error:
            raise TransientFailure(f"The store could not be opened: {type(error).__name__}.") from error


def _failed(attempt: asyncio.Task[SearchedStore]) -> bool:
    return attempt.done() and (attempt.cancelled() or attempt.exception() is not None)
