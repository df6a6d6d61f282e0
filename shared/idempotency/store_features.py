"""The optional parts of a store, each with its fallback. A custom store needs only `read` and `commit`."""

from collections.abc import Mapping, Sequence
from typing import cast

from .store import Document, FilteringStore, Place, ReplicatedStore, Store, Where


async def read_many(
    store: Store, partition: str, ids: Sequence[str], *, bookmark: str | None = None
) -> Mapping[str, Document]:
    """`Store.read_many`, or one read for each id."""
    if _implements(store, "read_many"):
        return await store.read_many(partition, ids, bookmark=bookmark)
    return {id: document for id in ids if (document := await store.read(partition, id, bookmark=bookmark))}


async def read_across(store: Store, places: Sequence[Place]) -> Mapping[Place, Document]:
    """`Store.read_across`, or one read for each place."""
    if _implements(store, "read_across"):
        return await store.read_across(places)
    return {place: document for place in places if (document := await store.read(*place))}


async def latest_bookmark(store: Store, partition: str) -> str | None:
    """`ReplicatedStore.latest_bookmark`. The reads of any other store are taken to be current."""
    if _implements(store, "latest_bookmark"):
        return await cast(ReplicatedStore, store).latest_bookmark(partition)
    return None


async def read_latest(store: Store, partition: str, id: str) -> Document | None:
    """Read a document as of now, whichever process wrote it. For decisions that no conditional write will check."""
    return await store.read(partition, id, bookmark=await latest_bookmark(store, partition))


async def find(
    store: Store, partition: str, where: Where, *, limit: int, bookmark: str | None = None
) -> Sequence[Document]:
    """`FilteringStore.find`. Raises `NotImplementedError` for any other store."""
    if not _implements(store, "find"):
        raise NotImplementedError(
            f"{type(store).__name__} cannot list documents. Implement `FilteringStore.find`, or use `work.get`."
        )
    return await cast(FilteringStore, store).find(partition, where, limit=limit, bookmark=bookmark)


def _implements(store: Store, name: str) -> bool:
    """A subclass of `Store` inherits the protocol's empty methods, which do not count."""
    method = getattr(store, name, None)
    return method is not None and getattr(method, "__func__", method) is not getattr(Store, name, None)
