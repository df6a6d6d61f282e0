"""Records which message wrote a latest state, so that a copy can be told from another state with the same version.

The record is part of the document's field `marker`, which the library's reads hide and its writes keep.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Self

from ..database.store import Body
from .marker import FIELD

STATE = "state"
"""The field of `marker` that holds the record. In a tombstone it is empty."""
_SCHEMA = 1


@dataclass(frozen=True, slots=True, kw_only=True)
class StateRecord:
    version: str
    """The state's version. The document has another if a different writer has changed it since."""
    fingerprint: str
    subject_digest: str | None
    document_digest: str | None

    def is_repeated_by(self, other: Self) -> bool:
        """Whether `other` comes from a copy of this record's message, or has the same document.

        Either is enough, because a handler may add the current time, and a producer may add the time of sending.
        """
        is_same_subject = not self.subject_digest or other.subject_digest in (None, self.subject_digest)
        is_copy = self.fingerprint == other.fingerprint and is_same_subject
        return is_copy or self.document_digest == other.document_digest

    def to_json(self) -> dict[str, Any]:
        return {
            "schema": _SCHEMA,
            "version": self.version,
            "fingerprint": self.fingerprint,
            **({"subjectDigest": self.subject_digest} if self.subject_digest else {}),
            "documentDigest": self.document_digest,
        }

    @classmethod
    def of(cls, body: Body) -> Self | None:
        """Return a document's record, or None if it has none that this release can read."""
        stored = body[FIELD][STATE] if holds_state(body) else {}
        if stored.get("schema") != _SCHEMA:
            return None

        return cls(
            version=stored["version"],
            fingerprint=stored["fingerprint"],
            subject_digest=stored.get("subjectDigest"),
            document_digest=stored["documentDigest"],
        )


def holds_state(body: Body) -> bool:
    """Whether a document is a latest state or its tombstone. Releases up to 0.14.0 did not record that."""
    marker = body.get(FIELD)
    return isinstance(marker, Mapping) and isinstance(marker.get(STATE), Mapping)
