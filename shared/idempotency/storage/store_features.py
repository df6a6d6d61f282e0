"""Calls the optional methods of a store, with a fallback for each. A custom store needs only `read` and `commit`."""

from collections.abc import Mapping, Sequence
from typing import cast

from .store import Document, FilteringStore, Place, ReplicatedStore, Store, Where


async def read_many(
    store: Store, partition: str, ids: Sequence[str], *, bookmark: str | None = None
) -> Mapping[str, Document]:
    """Call `Store.read_many`, or read each id separately if the store lacks that method."""
    if _implements(store, "read_many"):
        return await store.read_many(partition, ids, bookmark=bookmark)
    return {id: document for id in ids if (document := await store.read(partition, id, bookmark=bookmark))}


async def read_across(store: Store, places: Sequence[Place]) -> Mapping[Place, Document]:
    """Call `Store.read_across`, or read each document separately if the store lacks that method."""
    if _implements(store, "read_across"):
        return await store.read_across(places)
    return {place: document for place in places if (document := await store.read(*place))}


async def latest_bookmark(store: Store, partition: str) -> str | None:
    """Return a token with which a read sees every commit so far.

    Return None if the store is not a `ReplicatedStore`, because its reads are then assumed to be current.
    """
    if _implements(store, "latest_bookmark"):
        return await cast(ReplicatedStore, store).latest_bookmark(partition)
    return None


async def read_latest(store: Store, partition: str, id: str) -> Document | None:
    """Read the current document, whichever process wrote it. Use this if no conditional write checks the result."""
    return await store.read(partition, id, bookmark=await latest_bookmark(store, partition))


async def find(
    store: Store, partition: str, where: Where, *, limit: int, bookmark: str | None = None
) -> Sequence[Document]:
    """Call `FilteringStore.find`. Raises `NotImplementedError` if the store lacks that method."""
    if not _implements(store, "find"):
        raise NotImplementedError(
            f"{type(store).__name__} cannot list documents. Implement `FilteringStore.find`, or use `work.get`."
        )
    return await cast(FilteringStore, store).find(partition, where, limit=limit, bookmark=bookmark)


def _implements(store: Store, name: str) -> bool:
    """Return whether the store has the method. An empty method that is inherited from `Store` does not count."""
    method = getattr(store, name, None)
    return method is not None and getattr(method, "__func__", method) is not getattr(Store, name, None)
