"""Decides when a copy restarts the retention of its marker.

A source that sends a copy may go on sending them, as a job does that lists the same file every day. If the marker's
life counted only from the first delivery, the message would run again at the end of each retention period.
"""

from datetime import datetime, timedelta

from ..storage.store import Document, Replace
from .marker import Marker

RENEWED_AT = "renewedAt"
"""The document field, beside the marker, that holds the time of the last renewal."""
_RENEWALS_PER_RETENTION = 4
"""More would cost more writes. With fewer, copies would have to come closer together to keep their marker."""


def renewal_of(document: Document, marker: Marker, now: datetime) -> Replace | None:
    """Return the write that restarts a finished marker's time to live, or None if it is not due."""
    if marker.claim or document.ttl is None:
        return None

    renewed_at = document.body.get(RENEWED_AT)
    written_at = datetime.fromisoformat(renewed_at) if renewed_at else marker.processed_at
    if now - written_at < timedelta(seconds=document.ttl) / _RENEWALS_PER_RETENTION:
        return None

    return Replace(document.id, {**document.body, RENEWED_AT: now.isoformat()}, document.etag, ttl=document.ttl)
