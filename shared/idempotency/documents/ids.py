"""Which ids documents may have: those that every store can keep, and that are nobody else's."""

from ..errors import Unstorable
from ..markers.marker import MARKER_PREFIX

OUTBOX_PREFIX = "outbox-"
"""Ids that begin so belong to what is published; handlers cannot touch them."""
_FORBIDDEN = "/\\#?"
"""Characters that create but cannot be read back (Microsoft Learn, "Azure Cosmos DB service quotas")."""
_MAX_BYTES = 255
"""Stricter than Cosmos DB's 1,023 bytes, so that one handler fits every store."""


def document_id(id: object) -> str:
    """A usable document id. `ValueError` says what is wrong, found before anything is sent."""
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
