"""A method that `UnitOfWork` had in earlier releases, and that the library no longer calls."""

from collections.abc import Sequence

from ..idempotency import Delete, Document, Operation, UnitOfWork
from ..idempotency.documents.merging import ttl_of


def read_in(self: UnitOfWork, operations: Sequence[Operation], etags: Sequence[str] | None) -> dict[str, Document]:
    """The documents that were read here, as a commit left them. Empty if the store returns no etags."""
    left: dict[str, Document] = {}
    for operation, etag in zip(operations, etags, strict=True) if etags else ():
        if isinstance(operation, Delete):
            left.pop(operation.id, None)
        elif operation.id in self._read:
            left[operation.id] = Document(operation.id, self._as_stored(operation.body), etag, ttl_of(operation))
    return left
