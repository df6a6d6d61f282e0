"""Checks that a document id is valid in every store and is not reserved for the library."""

import re
from collections.abc import Mapping

from ..errors import Unstorable, UnstorableValue

MARKER_PREFIX = "marker-"
"""Document ids with this prefix are reserved for markers. Handlers cannot use them."""

OUTBOX_PREFIX = "outbox-"
"""The prefix of the outbox's documents. Handlers can use it too, except in the ids that `is_outbox_id` accepts."""
OUTBOX_WAITS_PREFIX = OUTBOX_PREFIX + "waits-"
OUTBOX_DIGITS = 40
_OUTBOX_ID = re.compile(rf"({OUTBOX_PREFIX}|{OUTBOX_WAITS_PREFIX}).{{{OUTBOX_DIGITS}}}", re.DOTALL)
BACKLOG_PREFIX = "line-ffffffffffff"
"""The prefix of the documents that list a blocked session's messages. Queries skip them, because there can be many."""
LIBRARY_TYPES = ("version", "line")
"""The `type` values of version counters and sessions' documents, which are the library's *bookkeeping*.

Handlers may use these types too, so a document is the library's only if it also has a `consumer` field and its id
starts with the type.
"""
BOOKKEEPING_ID = re.compile(rf"({'|'.join(LIBRARY_TYPES)})-[0-9a-f]{{40}}\Z")
_FORBIDDEN = "/\\#?"
"""A document with one of these characters in its id can be created, but cannot be read back.

The source is Microsoft Learn, "Azure Cosmos DB service quotas".
"""
_MAX_BYTES = 255
"""The library's own limit, which is stricter than the 1,023 bytes of Cosmos DB.

The manual's `id_for` repeats this number, and must keep it, or the ids of stored documents would change.
"""


def document_id(id: object) -> str:
    """Return the id if it is valid. Otherwise raise `Unstorable` with the cause, before any request is sent.

    For a string, the exception is an `UnstorableValue`.
    """
    if id is None or id == "":
        error = Unstorable if id is None else UnstorableValue
        raise error('The document id is missing or empty. Every document needs a string in its "id" field.')
    if not isinstance(id, str) and (isinstance(id, Mapping) or hasattr(id, "id")):
        raise Unstorable(f"A document id must be a string, not {type(id).__name__}. Pass the document's id instead.")
    if not isinstance(id, str):
        raise Unstorable(f"A document id must be a string, not {type(id).__name__}. Convert it with str(...).")
    if any(map(id.__contains__, _FORBIDDEN)):
        raise UnstorableValue(f"Document id {id[:40]!r} contains one of {_FORBIDDEN}: use a digest or an encoding.")

    try:
        size = len(id.encode())
    except UnicodeEncodeError:
        raise UnstorableValue(f"Document id {id[:40]!r} is not valid Unicode.") from None
    if size > _MAX_BYTES:
        raise UnstorableValue(f"Document id {id[:40]!r}… is longer than {_MAX_BYTES} bytes: use a digest.")

    if is_reserved(id):
        raise UnstorableValue(
            f"Document ids that begin with {MARKER_PREFIX!r}, or have {OUTBOX_DIGITS} characters after "
            f"{OUTBOX_PREFIX!r} or {OUTBOX_WAITS_PREFIX!r}, belong to the library. Use another prefix."
        )
    return id


def is_reserved(id: str) -> bool:
    return id.startswith(MARKER_PREFIX) or is_outbox_id(id)


def is_bookkeeping(id: str, body: Mapping[str, object] | None) -> bool:
    """Return whether a document is a version counter, or belongs to a session."""
    found = BOOKKEEPING_ID.match(id)
    if found is None or body is None:
        return False
    return id.startswith(BACKLOG_PREFIX) or (body.get("type") == found[1] and "consumer" in body)


def if_bookkeeping[B: Mapping[str, object]](body: B | None) -> B | None:
    """Return what the library has read at one of its ids, or None if a handler had taken that id first."""
    return body if body and is_bookkeeping(str(body["id"]), body) else None


def belongs_to_library(id: str) -> UnstorableValue:
    return UnstorableValue(f"Document {id!r} belongs to the library. Put a prefix before an id that a client chooses.")


def is_outbox_id(id: str) -> bool:
    """Return whether the id is that of an outgoing message, or of the record that holds later messages back."""
    return id.startswith(OUTBOX_PREFIX) and _OUTBOX_ID.fullmatch(id) is not None
