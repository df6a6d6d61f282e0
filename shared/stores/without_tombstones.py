"""The store that app code gets from `Container.store`, in which a deleted entity is absent."""

from collections.abc import Mapping, Sequence
from typing import Any

from ..idempotency import Document, Place, Store
from ..idempotency.markers.tombstones import existing
from ..idempotency.storage.store import read_across, read_many


class WithoutTombstones:
    """Hides tombstones from reads by id, and forwards everything else. Queries never match a tombstone."""

    def __init__(self, store: Store) -> None:
        self._store = store

    def __getattr__(self, name: str) -> Any:
        return getattr(self._store, name)

    async def read(self, partition: str, id: str, *, bookmark: str | None = None) -> Document | None:
        return existing(await self._store.read(partition, id, bookmark=bookmark))

    async def read_many(
        self, partition: str, ids: Sequence[str], *, bookmark: str | None = None
    ) -> Mapping[str, Document]:
        found = await read_many(self._store, partition, ids, bookmark=bookmark)
        return {id: document for id, document in found.items() if existing(document)}

    async def read_across(self, places: Sequence[Place]) -> Mapping[Place, Document]:
        found = await read_across(self._store, places)
        return {place: document for place, document in found.items() if existing(document)}
