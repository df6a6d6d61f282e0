"""Checks that a document id is valid in every store and is not reserved for the library."""

from ..errors import Unstorable
from ..markers.marker import MARKER_PREFIX

OUTBOX_PREFIX = "outbox-"
"""Document ids with this prefix are reserved for outgoing messages. Handlers cannot use them."""
_FORBIDDEN = "/\\#?"
"""A document with one of these characters in its id can be created, but cannot be read back.

The source is Microsoft Learn, "Azure Cosmos DB service quotas".
"""
_MAX_BYTES = 255
"""This limit is stricter than the 1,023 bytes of Cosmos DB, so that the same handler works with every store."""


def document_id(id: object) -> str:
    """Return the id if it is valid. Otherwise raise `ValueError` with the cause, before any request is sent."""
    if id is None or id == "":
        raise ValueError('The document id is missing or empty. Every document needs a string in its "id" field.')
    if not isinstance(id, str):
        problem = f"A document id must be a string, not {type(id).__name__}. Convert it with str(...)."
        raise ValueError(problem)
    if any(character in id for character in _FORBIDDEN):
        raise Unstorable(f"Document id {id[:40]!r} contains one of {_FORBIDDEN}: use a digest or an encoding.")
    try:
        size = len(id.encode())
    except UnicodeEncodeError:
        raise Unstorable(f"Document id {id[:40]!r} is not valid Unicode.") from None
    if size > _MAX_BYTES:
        raise Unstorable(f"Document id {id[:40]!r}… is longer than {_MAX_BYTES} bytes: use a digest.")
    if id.startswith((MARKER_PREFIX, OUTBOX_PREFIX)):
        raise ValueError(f"Document ids that begin with {MARKER_PREFIX!r} or {OUTBOX_PREFIX!r} belong to the library.")
    return id
