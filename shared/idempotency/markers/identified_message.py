"""Holds what is known about a delivery before the store is read, and decides what a stored marker means for it."""

from collections.abc import Mapping
from dataclasses import dataclass, replace
from datetime import datetime

from ..delivery import Delivery
from ..diagnostics.description import Description, joined
from ..errors import Contended, FingerprintMismatch, IdentityMismatch, Unresolved
from ..keys.fingerprint import OF_BODY, Fingerprint, Form
from ..keys.key import DeduplicationKey
from ..outcome import Duplicate, Json, Outcome, Processed
from .claims import Claim, EffectRecord
from .marker import IDENTITY_VERSION, LEGACY_IDENTITY, Marker, Standing, standing
from .request_marker import RequestMarker
from .subjects import subject_digest
from .succession import Try, require_ended
from .tries import FIRST_TRY, Tries

_EXCLUDING_A_FIELD = {
    Form.JSON: "exclude it with fingerprint=Ignore(...).",
    Form.RAW: "pass fingerprint= a function that returns the body without it. Ignore and Include read only JSON.",
}


@dataclass(frozen=True, slots=True, kw_only=True)
class IdentifiedMessage:
    """A delivery with its deduplication key, its fingerprint and the location of its marker."""

    delivery: Delivery
    key: DeduplicationKey
    fingerprint: Fingerprint
    partition: str
    """The partition that holds the message's documents and its marker."""
    marker_id: str
    """The id of the document that holds the marker."""
    attempt_id: str
    """A random id that distinguishes this delivery's commit or claim from those of other deliveries.

    A claim is a marker that is written before an external call, to reserve the message for one worker.
    """
    selected_fingerprint: Fingerprint | None = None
    """The fingerprint of the fields that the consumer compares, or None if it compares the whole body."""
    origin: Mapping[str, str] | None = None
    """For a `once` function, who has made the call and from where."""
    type_digest: str | None = None
    """A digest of the type that the consumer's `subject_from` read."""
    request_marker: RequestMarker | None = None
    """The second marker of a request whose caller is known only by the function key."""
    own_try: Try | None = None
    """Set for a request to a route with `identity=`, whose client may follow a declined try with another."""
    identity_version: int = IDENTITY_VERSION
    """The version of the rules by which the message was identified."""
    legacy: tuple["IdentifiedMessage", ...] = ()
    """The same message as earlier releases identified it, with the same key but different content."""

    def marker(
        self,
        result: Json,
        now: datetime,
        claim: Claim | None = None,
        effects: Mapping[str, EffectRecord] | None = None,
        references: str = "",
        tries: Tries = FIRST_TRY,
    ) -> Marker:
        """Build the marker which records that this attempt processed the message, or has claimed it."""
        return Marker(
            key=self.key.digest,
            consumer=self.key.consumer,
            source=self.key.source,
            message_id=self.key.text,
            fingerprint=self.fingerprint,
            selected_fingerprint=self.selected_fingerprint,
            origin=self.origin,
            subject_digest=subject_digest(self.delivery),
            type_digest=self.type_digest,
            identity_version=self.identity_version,
            attempt_id=self.attempt_id,
            delivery_attempt=self.delivery.attempt,
            processed_at=now,
            result=result,
            effects=effects or {},
            claim=claim,
            position_enqueued_at=self.delivery.position_enqueued_at,
            references=references,
            tries=replace(tries, request=self.own_try.request) if self.own_try else tries,
        )

    def judge(self, marker: Marker, passed: datetime) -> Outcome | None:
        """Return the outcome that the marker implies for this delivery, or None if the handler should run.

        `passed` is a time that has already passed on every worker's clock.

        Raises `FingerprintMismatch` or `IdentityMismatch` if the marker belongs to different content or another
        message. Raises `Unresolved` if its fingerprint cannot be compared. If the marker is a claim, raises `Contended`
        while another worker may still hold the claim, or the `Rejection` that the claim records.
        `succession.py` says what a request gets if the marker belongs to another try.
        """
        if self.own_try and (decline := self.own_try.earlier_decline(marker)):
            raise decline
        if self.follows(marker):
            require_ended(marker, passed)
            return None

        fingerprint = self._comparable_fingerprint(marker)
        match standing(marker, key=self.key, fingerprint=fingerprint, attempt_id=self.attempt_id, passed=passed):
            case Standing.LEFT:  # This worker takes the claim over, and continues from the recorded steps.
                return None
            case Standing.OURS:
                return Processed(marker.result)
            case Standing.SAME:
                return Duplicate(marker.result, marker.processed_at)
            case Standing.AT_WORK:
                raise Contended("The message is claimed by another worker, or by an earlier try that may not be over.")
            case Standing.REFUSED if marker.claim and marker.claim.refusal:
                raise marker.claim.refusal
            case Standing.OTHER:
                text = (
                    f"{self.key} was processed with content {marker.fingerprint}; this delivery carries "
                    f"{fingerprint}. Find out who reused the id. If different messages share one, they need an "
                    "identity= that tells them apart. If copies differ in a field such as a timestamp, "
                    f"{_EXCLUDING_A_FIELD[self.fingerprint.form]}"
                )
                summary = f"Id {self.key.text} was already used for other content."
                raise FingerprintMismatch(Description(text, summary=summary))
            case Standing.INCOMPARABLE:  # Another version of the app wrote the marker, during a rollout or rollback.
                cause = (
                    f" was processed, but its fingerprint {marker.fingerprint} cannot be compared by this "
                    "version of the app. Deploy the version that wrote it."
                )
                raise Unresolved(joined(self.key.described, cause))
        raise IdentityMismatch(
            joined(f"Document {self.marker_id} already exists and was not written by ", self.key.described, ".")
        )

    def follows(self, marker: Marker) -> bool:
        """Return whether this is a request whose identity's marker belongs to another try."""
        if self.own_try is None or marker.key != self.key.digest:
            return False
        fingerprint = self._comparable_fingerprint(marker)
        return bool(fingerprint and self.own_try.follows(marker, has_same_content=fingerprint == marker.fingerprint))

    def is_recorded_by(self, marker: Marker) -> bool:
        """Return whether an earlier release wrote the marker for this key and content."""
        # A resent message also has this key under the current rules, until its consumer sets
        # `trust_original_message_id`.
        may_be_current = self.delivery.has_current_marker or self.delivery.resend_of is not None
        return (may_be_current or marker.identity_version == LEGACY_IDENTITY) and self.is_copy_of(marker)

    def is_copy_of(self, marker: Marker) -> bool:
        """Return whether the marker was written for this key and content."""
        return marker.key == self.key.digest and self._comparable_fingerprint(marker) == marker.fingerprint

    def _comparable_fingerprint(self, marker: Marker) -> Fingerprint | None:
        """Return this delivery's fingerprint as the marker's writer would have computed it, or None if unknown."""
        if marker.fingerprint == self.fingerprint:
            return self.fingerprint

        same_selection = self.selected_fingerprint and self.selected_fingerprint == marker.selected_fingerprint
        if same_selection or any(old.is_recorded_by(marker) for old in self.legacy):
            return marker.fingerprint

        same_version = marker.fingerprint.version == self.fingerprint.version
        if marker.fingerprint.version == OF_BODY and not (
            same_version and marker.fingerprint.form is self.fingerprint.form
        ):
            # The consumer may have declared `meaning` after the marker was written.
            return marker.fingerprint.of_same_form(self.delivery.body)
        return self.fingerprint if same_version else None
