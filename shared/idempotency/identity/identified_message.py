"""A delivery with everything decided about it before any store is asked, and the judgement on a marker it meets."""

from dataclasses import dataclass
from datetime import datetime

from ..errors import Contended, FingerprintMismatch, IdentityMismatch, Unresolved
from ..markers.marker import IDENTITY_VERSION, LEGACY_IDENTITY, TRANSITIONS, Marker, ReadReason, Verdict, standing
from ..outcome import Duplicate, Json, Outcome, Processed
from .delivery import Delivery
from .fingerprint import OF_BODY, Fingerprint
from .keys import DeduplicationKey


@dataclass(frozen=True, slots=True, kw_only=True)
class IdentifiedMessage:
    """One delivery on its way through a consumer."""

    delivery: Delivery
    """What came."""
    key: DeduplicationKey
    """What it is."""
    fingerprint: Fingerprint
    """What it says."""
    partition: str
    """Where its documents and its marker live."""
    marker_id: str
    """The document that carries its marker."""
    attempt_id: str
    """Tells our own commit from somebody else's, and our own claim."""
    selected_fingerprint: Fingerprint | None = None
    """Of the fields that the consumer compares, where it does not compare all."""
    identity_version: int = IDENTITY_VERSION
    """The rules by which the message was read."""
    legacy: tuple["IdentifiedMessage", ...] = ()
    """The same key with the content that earlier releases saw."""

    def marker(self, result: Json, now: datetime) -> Marker:
        """The proof that this attempt did the work."""
        return Marker(
            key=self.key.digest,
            consumer=self.key.consumer,
            source=self.key.source,
            message_id=self.key.text,
            fingerprint=self.fingerprint,
            selected_fingerprint=self.selected_fingerprint,
            identity_version=self.identity_version,
            attempt_id=self.attempt_id,
            delivery_attempt=self.delivery.attempt,
            processed_at=now,
            result=result,
        )

    def judge(self, reason: ReadReason, marker: Marker | None, passed: datetime) -> Outcome | None:
        """What a marker, or its absence, means for this delivery; None means run.

        Raises `FingerprintMismatch`, `IdentityMismatch`, or `TransientFailure` for a marker that was promised and is
        not to be seen, or that cannot be compared; for a claim `Contended` while another worker may be at it, and the
        `Rejection` that it has ended in. `passed`: a moment that lies behind on every worker's clock.
        """
        fingerprint = self._comparable(marker)
        seen = standing(marker, key=self.key, fingerprint=fingerprint, attempt_id=self.attempt_id, passed=passed)
        verdict = TRANSITIONS[reason, seen]
        if verdict is Verdict.RUN:
            return None
        if marker is None:
            raise Unresolved(f"Marker {self.marker_id} caused a conflict but is not yet readable.")
        match verdict:
            case Verdict.PROCESSED:
                return Processed(marker.result)
            case Verdict.DUPLICATE:
                return Duplicate(marker.result, marker.processed_at)
            case Verdict.WAIT:
                raise Contended("The message is claimed by another worker.")
            case Verdict.REFUSE if marker.claim and marker.claim.refusal:
                raise marker.claim.refusal
            case Verdict.FINGERPRINT_MISMATCH:
                raise FingerprintMismatch(
                    f"{self.key} was processed with content {marker.fingerprint}; this delivery carries "
                    f"{fingerprint}. Find out who reused the id. If copies differ in a field such as a timestamp, "
                    "exclude it with fingerprint=Ignore(...)."
                )
            case Verdict.HOLD:
                raise Unresolved(
                    f"{self.key} was processed, but its fingerprint {marker.fingerprint} cannot be compared by this "
                    "version of the app. Deploy the version that wrote it."
                )
        raise IdentityMismatch(f"Document {self.marker_id} already exists and was not written by {self.key}.")

    def is_recorded_by(self, marker: Marker) -> bool:
        """Whether an earlier release wrote this marker for this key and content."""
        # A resend has this key under the current rules too, until its consumer sets `trust_original_message_id`.
        is_legacy = marker.identity_version == LEGACY_IDENTITY or self.delivery.resend_of is not None
        return is_legacy and marker.key == self.key.digest and self._comparable(marker) == marker.fingerprint

    def _comparable(self, marker: Marker | None) -> Fingerprint | None:
        """This delivery's print as the marker's writer would have made it; None if that cannot be known."""
        if marker is None or marker.fingerprint == self.fingerprint:
            return self.fingerprint
        same_selection = self.selected_fingerprint and self.selected_fingerprint == marker.selected_fingerprint
        if same_selection or any(old.is_recorded_by(marker) for old in self.legacy):
            return marker.fingerprint
        same_version = marker.fingerprint.version == self.fingerprint.version
        if marker.fingerprint.version == OF_BODY and not (
            same_version and marker.fingerprint.form is self.fingerprint.form
        ):
            return marker.fingerprint.of_same_form(self.delivery.body)  # a meaning may have been declared since
        return self.fingerprint if same_version else None
