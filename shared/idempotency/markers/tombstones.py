"""A tombstone keeps the marker of a deleted entity, so that a copy of the creating message is still a duplicate.

The tombstone has the entity's id. The copy's create therefore conflicts with it, at no cost to new messages.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from ..store import TTL, Body, Document, Replace
from .marker import FIELD

TOMBSTONE = "tombstone"
"""The marker field that says that the entity is deleted. Its value is the version of the tombstone format."""
RETENTION = "retentionSeconds"
"""The marker field that holds the tombstone's lifetime, if the consumer that created the entity declared one."""
_SCHEMA = 1
_DEFAULT_SECONDS = 30 * 24 * 60 * 60
"""The default exceeds two lifetimes of a message that expires after 14 days."""


@dataclass(frozen=True, slots=True)
class Recreate(Replace):
    """Creates a document by replacing the tombstone that has its id."""


def is_tombstone(body: Body) -> bool:
    return TOMBSTONE in _marker(body)


def existing(document: Document | None) -> Document | None:
    """Return the document, or None if it is a tombstone."""
    return None if document is None or is_tombstone(document.body) else document


def tombstone_for(entity: Document) -> Replace | None:
    """Return the write that replaces an entity with its tombstone, or None if the entity holds no marker."""
    marker = _marker(entity.body)
    if not marker:
        return None
    body = {"id": entity.id, "deleted": True, FIELD: {**marker, TOMBSTONE: _SCHEMA}}
    return Replace(entity.id, body, entity.etag, ttl=marker.get(RETENTION, _DEFAULT_SECONDS))


def recreate(tombstone: Document, body: Body) -> Recreate:
    """Return the write that replaces a tombstone with a document, which inherits the marker unless it has its own."""
    marker = {name: value for name, value in _marker(tombstone.body).items() if name != TOMBSTONE}
    return Recreate(tombstone.id, {FIELD: marker, **body}, tombstone.etag)


def check_ttl(body: Body) -> None:
    """Raise `ValueError` if an entity would expire before its marker's retention ends. Expiry leaves no tombstone."""
    marker, ttl = _marker(body), body.get(TTL)
    if marker and isinstance(ttl, int) and 0 < ttl < (seconds := marker.get(RETENTION, _DEFAULT_SECONDS)):
        raise ValueError(
            f"Document {body['id']!r} is the marker of the message that created it, so its ttl must be at least"
            f" {seconds} s. Create short-lived documents with a consumer that stores separate markers."
        )


def _marker(body: Body) -> Mapping[str, Any]:
    marker = body.get(FIELD)
    return marker if isinstance(marker, Mapping) and "attemptId" in marker else {}
