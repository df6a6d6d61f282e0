"""Stops an `upsert` without a read from erasing the marker that an entity or its tombstone holds."""

from ..documents.ids import is_outbox_id
from ..documents.reads import Reads
from ..storage.store import Create, Document, Operation, Replace, Upsert
from .tombstones import marker_field, recreate


async def keeping_markers(operations: list[Operation], reads: Reads) -> list[Operation]:
    """Read the documents that would be overwritten unseen, and make those writes conditional on what is stored."""
    blind = {each.id: each for each in operations if isinstance(each, Upsert) and not is_outbox_id(each.id)}
    if not blind:
        return operations
    await reads.load_all(list(blind))
    return [_over(reads.version(each.id), blind[each.id]) if each.id in blind else each for each in operations]


def _over(stored: Document | None, upsert: Upsert) -> Operation:
    if stored is None:
        return Create(upsert.id, upsert.body)
    return recreate(stored, upsert.body) if marker_field(stored.body) else Replace(upsert.id, upsert.body, stored.etag)
