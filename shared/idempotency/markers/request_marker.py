"""The second marker of an HTTP request whose caller is known only by its function key.

The caller is part of a request's key, so a retry after a key rotation has a new key, and finds no marker. The *request
marker* has an id that leaves the caller out, and names the key that has used it. It is written with every claim and
commit of that key, under its ETag, so only one key at a time can make calls or commit.
"""

from dataclasses import dataclass

from ..database.ids import MARKER_PREFIX
from ..database.store import Create, Document, Operation, Replace
from ..keys.fingerprint import Fingerprint
from ..keys.key import DeduplicationKey

PREFIX = MARKER_PREFIX + "request-"
_SCHEMA = 1


@dataclass(slots=True, eq=False)
class RequestMarker:
    """One delivery's view of its request marker."""

    key: DeduplicationKey
    fingerprint: Fingerprint
    seconds: int
    """The time to live."""
    etag: str | None = None
    """The ETag of the version that this delivery may replace, or None if it must create the document."""

    @property
    def id(self) -> str:
        return PREFIX + DeduplicationKey(self.key.consumer, str(self.fingerprint), self.key.identity).digest

    def write(self) -> Operation:
        """Return the write that reserves the request for this delivery's key."""
        id = self.id
        body = {"id": id, "requestSchema": _SCHEMA, "requestKey": self.key.digest}
        return Replace(id, body, self.etag, ttl=self.seconds) if self.etag else Create(id, body, ttl=self.seconds)

    def other_key_in(self, document: Document | None) -> str | None:
        """Return the digest of the key that a stored request marker names, unless that is this delivery's key."""
        digest = document.body["requestKey"] if document else None
        return None if digest == self.key.digest else digest
