"""Combines the writes of consecutive messages to one document, so that they fit into one transactional batch."""

from collections.abc import Sequence

from ..database.store import Create, Delete, Operation, Replace, Upsert
from ..markers.marker import FIELD

UNCOMMITTED = "uncommitted"
"""The ETag of a document that an earlier message of the group has written. It is never sent to the store."""


def merge(earlier: Sequence[Operation], later: Sequence[Operation]) -> list[Operation] | None:
    """Return operations with the condition of the first write and the content of the last.

    Return None if the result could differ from two separate commits, such as when the later one would conflict.
    """
    first = earlier[0]
    final = later[-1]

    match earlier[-1], later[0]:
        case (Create() | Upsert() | Replace(), Create()):
            return None
        case (_, Replace(etag=etag) | Delete(etag=etag)) if etag != UNCOMMITTED:
            return None
        case (Create(body=body) | Replace(body=body), Upsert()) if FIELD in body:
            return None  # it would erase a marker that its message may still have to read

    match first, final:
        case (Create(), Delete()):
            return [first, Delete(first.id, None)]
        case (Upsert(), Delete() | Create(ttl=int()) | Replace(ttl=int())):
            return None
        case (Upsert(), Create(body=body) | Upsert(body=body) | Replace(body=body)):
            return [Upsert(first.id, body)]
        case (Create(), Create(body=body) | Upsert(body=body) | Replace(body=body)):
            return [Create(first.id, body, ttl_of(final))]
        case (Replace(etag=etag) | Delete(etag=etag), Delete()):
            return [Delete(first.id, etag)]
        case (Replace(etag=str(etag)) | Delete(etag=str(etag)), Create() | Upsert() | Replace() as write):
            return [Replace(first.id, write.body, etag, ttl_of(write))]
    return None


def ttl_of(operation: Operation) -> int | None:
    return operation.ttl if isinstance(operation, Create | Replace) else None


def builds_on_uncommitted(operation: Operation) -> bool:
    return isinstance(operation, Replace | Delete) and operation.etag == UNCOMMITTED
