"""The durable proof that a key was finished, and the table that says what seeing one means."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import UTC, datetime
from enum import StrEnum
from typing import Any

from ..identity.fingerprint import Fingerprint
from ..identity.keys import DeduplicationKey
from ..outcome import Json
from .claims import Claim, EffectRecord

MARKER_PREFIX = "marker-"
"""Ids that begin so belong to markers; handlers cannot touch them."""
FIELD = "marker"
"""The member of a document that carries a marker: alone in an inbox marker, beside the business in an entity."""
SCHEMA = 3
"""Version of the stored form that this app reads. A newer app may have written a higher one: see `Marker.from_json`."""
LEGACY_IDENTITY, IDENTITY_VERSION = 1, 2
"""Versions of the rules that derive key and content from a message. A marker that names none has the first."""
_SCHEMA_OF_COMPLETED = 1
"""What is done is written as the first version reads it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Marker:
    """The stored record that a message was processed, or is claimed."""

    key: str
    """Digest of the `DeduplicationKey`."""
    consumer: str
    """The consumer's name."""
    source: str
    """The scope in which the id is unique."""
    message_id: str
    """The readable message id."""
    fingerprint: Fingerprint
    """The content hash that every copy is compared with."""
    selected_fingerprint: Fingerprint | None = None
    """Of the fields that the consumer compares. A copy matches either print, so the selection can change."""
    identity_version: int = IDENTITY_VERSION
    """The rules by which the message was read."""
    attempt_id: str
    """Unique to a delivery, so that a worker recognises its own commit after a lost response."""
    delivery_attempt: int
    """The broker's delivery count when the work was done."""
    processed_at: datetime
    """When the message was processed or the claim was written, in UTC."""
    result: Json
    """What the handler returned."""
    effects: Mapping[str, EffectRecord] = field(default_factory=dict)
    """How far the message's effects are, by step id."""
    claim: Claim | None = None
    """None once the work is done."""

    def to_json(self) -> dict[str, Any]:
        """The stored form. A release without claims retries a claimed message."""
        end = (
            {"schema": SCHEMA, "claim": self.claim.to_json(), "claimedAt": self.processed_at.isoformat()}
            if self.claim
            else {
                "schema": _SCHEMA_OF_COMPLETED,
                "processedAt": self.processed_at.isoformat(),
                "result": self.result,
            }
        )
        effects = {name: record.to_json() for name, record in self.effects.items()}
        return {
            "key": self.key,
            "consumer": self.consumer,
            "source": self.source,
            "messageId": self.message_id,
            "fingerprint": str(self.fingerprint),
            **({"selectedFingerprint": str(self.selected_fingerprint)} if self.selected_fingerprint else {}),
            "identityVersion": self.identity_version,
            "attemptId": self.attempt_id,
            "deliveryAttempt": self.delivery_attempt,
            **end,
            **({"effects": effects} if effects else {}),
        }

    @classmethod
    def from_json(cls, stored: Mapping[str, Any]) -> "Marker":
        """Read a stored marker of any version, ignoring unknown fields.

        Raises `KeyError`, `TypeError` or `ValueError` if it is invalid.
        """
        claim = Claim.from_json(stored["claim"]) if "claim" in stored else None
        selected = stored.get("selectedFingerprint")
        return cls(
            key=stored["key"],
            consumer=stored["consumer"],
            source=stored["source"],
            message_id=stored["messageId"],
            fingerprint=Fingerprint.from_text(stored["fingerprint"]),
            selected_fingerprint=Fingerprint.from_text(selected) if selected else None,
            identity_version=stored.get("identityVersion", LEGACY_IDENTITY),
            attempt_id=stored["attemptId"],
            delivery_attempt=stored["deliveryAttempt"],
            processed_at=datetime.fromisoformat(stored["claimedAt" if claim else "processedAt"]),
            result=None if claim else stored["result"],
            effects={name: EffectRecord.from_json(record) for name, record in stored.get("effects", {}).items()},
            claim=claim,
        )


class Standing(StrEnum):
    """What stands where the marker belongs, seen from one attempt."""

    ABSENT = "absent"
    OURS = "ours"
    SAME = "same"
    OTHER = "other"
    FOREIGN = "foreign"
    INCOMPARABLE = "incomparable"
    AT_WORK = "at work"
    LEFT = "left"
    REFUSED = "refused"


class ReadReason(StrEnum):
    """Why we look."""

    REDELIVERED = "redelivered"
    CONFLICT = "conflict"
    DOUBT = "doubt"


Told = ReadReason
"""The name in earlier releases."""


class Verdict(StrEnum):
    """What follows."""

    RUN = "run"
    PROCESSED = "processed"
    DUPLICATE = "duplicate"
    FINGERPRINT_MISMATCH = "fingerprint mismatch"
    IDENTITY_MISMATCH = "identity mismatch"
    LOOK_AGAIN = "look again"
    HOLD = "hold"
    WAIT = "wait"
    REFUSE = "refuse"


_NO_LEASE_ENDED = datetime.min.replace(tzinfo=UTC)
_WHAT_STANDS = {
    Standing.OURS: Verdict.PROCESSED,
    Standing.SAME: Verdict.DUPLICATE,
    Standing.OTHER: Verdict.FINGERPRINT_MISMATCH,
    Standing.FOREIGN: Verdict.IDENTITY_MISMATCH,
    # Done, and nobody can say whether with this content: another version of the app, which is being rolled out or back.
    Standing.INCOMPARABLE: Verdict.HOLD,
    Standing.AT_WORK: Verdict.WAIT,
    # Begun, and nobody is at it: whoever runs now takes the claim over, and knows from it how far its effects are.
    Standing.LEFT: Verdict.RUN,
    Standing.REFUSED: Verdict.REFUSE,
}
TRANSITIONS: Mapping[tuple[ReadReason, Standing], Verdict] = {
    (reason, standing): verdict for reason in ReadReason for standing, verdict in _WHAT_STANDS.items()
} | {
    (ReadReason.REDELIVERED, Standing.ABSENT): Verdict.RUN,
    # Nothing was committed. Should the lost commit land after all, our next one meets it: same attempt id.
    (ReadReason.DOUBT, Standing.ABSENT): Verdict.RUN,
    # A conflict promised a marker that a read does not show: a lagging replica or one expiring just now. Never "new".
    (ReadReason.CONFLICT, Standing.ABSENT): Verdict.LOOK_AGAIN,
}


def is_newer(stored: object) -> bool:
    """Whether a stored marker says that a newer version of the app wrote it."""
    schema = stored.get("schema") if isinstance(stored, Mapping) else None
    return isinstance(schema, int) and schema > SCHEMA


def standing(
    marker: Marker | None,
    *,
    key: DeduplicationKey,
    fingerprint: Fingerprint | None,
    attempt_id: str,
    passed: datetime = _NO_LEASE_ENDED,
) -> Standing:
    """How a marker that was read stands to this attempt. The attempt id comes first: our own is never a duplicate.

    `fingerprint`: of this delivery, of the same version as the marker's; None when there is none. `passed`: a moment
    that lies behind on every worker's clock.
    """
    if marker is None:
        return Standing.ABSENT
    if marker.key != key.digest:
        return Standing.FOREIGN
    claim = marker.claim
    if marker.attempt_id == attempt_id and not (claim and claim.refusal):
        return Standing.LEFT if claim else Standing.OURS
    if fingerprint is None:
        return Standing.INCOMPARABLE
    if marker.fingerprint != fingerprint:
        return Standing.OTHER
    if claim is None:
        return Standing.SAME
    if claim.refusal:
        return Standing.REFUSED
    return Standing.AT_WORK if claim.is_live(passed) else Standing.LEFT
