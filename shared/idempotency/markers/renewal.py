"""Decides when a copy restarts the retention of its marker.

A source that sends a copy may go on sending them, as a job does that lists the same file every day. If the marker's
life counted only from the first delivery, the message would run again at the end of each retention period.
A delivery with other content renews the marker too, or an item that was edited would run again.
"""

from dataclasses import replace
from datetime import datetime, timedelta

from ..database.store import Document, Replace
from .marker import FIELD, Marker
from .placement import InboxMarker, Placement
from .tombstones import is_tombstone

RENEWED_AT = "renewedAt"
"""The document field, beside the marker, that holds the time of the last renewal."""
_RENEWALS_PER_RETENTION = 4
"""More would cost more writes. With fewer, copies would have to come closer together to keep their marker."""


def renewal_interval(retention: timedelta) -> timedelta:
    """Return how long after a write a copy renews its marker."""
    return retention / _RENEWALS_PER_RETENTION


def written_at(document: Document, marker: Marker | None) -> datetime | None:
    """Return the time of a document's last renewal, or else that of its marker's commit."""
    renewed_at = document.body.get(RENEWED_AT)
    if renewed_at:
        return datetime.fromisoformat(renewed_at)
    return marker.processed_at if marker else None


def renewal_of(document: Document, marker: Marker | None, now: datetime) -> Replace | None:
    """Return the write that restarts a finished marker's time to live, or None if it is not due.

    `marker` is None for the tombstone of a latest state. It does not say when it was written, so the first copy renews.
    """
    if (marker and marker.claim) or document.ttl is None:
        return None

    since = written_at(document, marker)
    if since and now - since < renewal_interval(timedelta(seconds=document.ttl)):
        return None

    return Replace(document.id, {**document.body, RENEWED_AT: now.isoformat()}, document.etag, ttl=document.ttl)


def is_renewable(document: Document, placement: Placement) -> bool:
    """Whether a document holds only a marker. The other fields and the time to live of an entity are the app's."""
    return bool(placement.documents) or is_tombstone(document.body)


def renewal_by_consumer(
    key: str, document: Document, marker: Marker, placement: Placement, now: datetime
) -> Replace | None:
    """Like `renewal_of`, for a consumer that has received a message with the digest `key`."""
    is_own = is_renewable(document, placement) and document.body[FIELD]["key"] == key
    renewal = renewal_of(document, marker, now) if is_own else None
    if renewal and isinstance(placement, InboxMarker):
        # The commands judge a message's age by the current retention, which may have been raised.
        renewal = replace(renewal, ttl=max(renewal.ttl or 0, placement.retention.seconds))
    return renewal and _without_results(renewal, marker)


def _without_results(renewal: Replace, marker: Marker) -> Replace:
    """Remove what the handler and its calls returned, so that copies do not keep personal data for ever."""
    stored = {**renewal.body[FIELD], "result": None}
    if marker.effects:
        stored["effects"] = {step: replace(record, result=None).to_json() for step, record in marker.effects.items()}
    return replace(renewal, body={**renewal.body, FIELD: stored})
