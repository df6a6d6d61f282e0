"""Keeps what the library has stored in a document when a handler overwrites that document without reading it."""

from ..database.ids import belongs_to_library, is_bookkeeping, is_outbox_id
from ..database.store import Create, Document, Operation, Replace, Upsert
from ..markers.tombstones import marker_field, recreate
from .reads import Reads


async def keeping_markers(operations: list[Operation], reads: Reads) -> list[Operation]:
    """Read the documents that would be overwritten unseen, and make those writes conditional on what is stored.

    Otherwise an `upsert` without a read would erase the marker that an entity or its tombstone holds. Raises
    `UnstorableValue` if it would replace a version counter or a session's document.
    """
    blind = {write.id: write for write in operations if isinstance(write, Upsert) and not is_outbox_id(write.id)}
    if not blind:
        return operations

    await reads.load_all(list(blind))
    return [_over(reads.version(write.id), blind[write.id]) if write.id in blind else write for write in operations]


def _over(stored: Document | None, upsert: Upsert) -> Operation:
    """Return an upsert as a write that is conditional on the stored document, and keeps its marker."""
    if stored is None:
        return Create(upsert.id, upsert.body)
    if is_bookkeeping(upsert.id, stored.body):
        raise belongs_to_library(upsert.id)
    if marker_field(stored.body):
        return recreate(stored, upsert.body)
    return Replace(upsert.id, upsert.body, stored.etag)
