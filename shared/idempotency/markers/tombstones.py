"""A deleted entity leaves its marker behind, so that a copy of the message that created it is still a duplicate.

The tombstone has the entity's id. The copy's create therefore conflicts with it, at no cost to new messages.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from ..store import TTL, Body, Document, Replace
from .marker import FIELD

TOMBSTONE = "tombstone"
"""Field of the marker that says its entity is deleted. The value is the version of this format."""
RETENTION = "retentionSeconds"
"""Field of an entity's marker: the lifetime of its tombstone, if the creating consumer declared one."""
_SCHEMA = 1
_DEFAULT_SECONDS = 30 * 24 * 60 * 60
"""More than two lifetimes of a message that expires after 14 days."""


@dataclass(frozen=True, slots=True)
class Recreate(Replace):
    """A create whose id is occupied by a tombstone."""


def is_tombstone(body: Body) -> bool:
    """Whether a stored document only stands for a deleted entity."""
    return TOMBSTONE in _marker(body)


def existing(document: Document | None) -> Document | None:
    """The document, unless it is a tombstone."""
    return None if document is None or is_tombstone(document.body) else document


def tombstone_for(entity: Document) -> Replace | None:
    """The write that deletes everything but the marker; None if the document carries no marker."""
    marker = _marker(entity.body)
    if not marker:
        return None
    body = {"id": entity.id, "deleted": True, FIELD: {**marker, TOMBSTONE: _SCHEMA}}
    return Replace(entity.id, body, entity.etag, ttl=marker.get(RETENTION, _DEFAULT_SECONDS))


def recreate(tombstone: Document, body: Body) -> Recreate:
    """The write that puts a document in a tombstone's place. It inherits the marker unless it has its own."""
    marker = {name: value for name, value in _marker(tombstone.body).items() if name != TOMBSTONE}
    return Recreate(tombstone.id, {FIELD: marker, **body}, tombstone.etag)


def check_ttl(body: Body) -> None:
    """Expiry leaves no tombstone. Raises `ValueError` if an entity would take its marker with it too early."""
    marker, ttl = _marker(body), body.get(TTL)
    if marker and isinstance(ttl, int) and 0 < ttl < (seconds := marker.get(RETENTION, _DEFAULT_SECONDS)):
        raise ValueError(
            f"Document {body['id']!r} is the marker of the message that created it, so its ttl must be at least"
            f" {seconds} s. Create short-lived documents with a consumer that stores separate markers."
        )


def _marker(body: Body) -> Mapping[str, Any]:
    marker = body.get(FIELD)
    return marker if isinstance(marker, Mapping) and "attemptId" in marker else {}
