"""Looks for the markers of pending messages, and returns what each marker means for its message.

What a read shows about the stored documents, such as a claim or a tombstone, is kept in the message for its next run.
The only writes restart a marker's retention: `renew` for a known id, and `_renew_marker` for a keyless event whose
position was used by an event of another hub.
"""

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from datetime import datetime
from enum import Enum, auto
from itertools import batched

from ..config.consumer_config import ConsumerConfig, passed
from ..config.handler import Handler
from ..database.store import MAX_OPERATIONS, Document, Replace, Store
from ..delivery import Delivery
from ..diagnostics.description import Description, joined
from ..documents.conflicts import already_exists
from ..effects.claiming import Claiming
from ..errors import (
    CommitConflict,
    FingerprintMismatch,
    IdentityMismatch,
    Refused,
    Rejection,
    TransientFailure,
    Unresolved,
)
from ..handlers.pending_message import PendingMessage, Stage
from ..markers.cache import CompletedMarkers
from ..markers.earlier import earlier_markers
from ..markers.identified_message import IdentifiedMessage
from ..markers.marker import Marker
from ..markers.placement import marker_for, marker_in
from ..markers.renewal import is_renewable, renewal_by_consumer, written_at
from ..markers.subjects import subject_digest
from ..markers.tombstones import is_tombstone
from ..outcome import Outcome, Stale
from ..retries.repeating import RepeatedBy
from .identification import is_of_other_event, with_second_key

_CLOSED_OCCURRENCE = "An operator has closed this occurrence, so the timer skips it."
_CLOSED_REQUEST = "This request has been settled by hand, and cannot be repeated."


class NoOutcome(Enum):
    NEW = auto()
    """No delivery has committed the message, and no other worker has claimed it."""
    UNKNOWN = auto()
    """The marker must be read from the store to decide the message."""


type Finding = Outcome | Rejection | NoOutcome


class MarkerCheck[M]:
    """Checks the markers of one partition's messages in one try."""

    def __init__(self, config: ConsumerConfig[M], store: Store, partition: str, cache: CompletedMarkers | None) -> None:
        self._config = config
        self._store = store
        self._partition = partition
        self._cache = cache
        self._completed: dict[str, Marker] = {}
        self._renewals: dict[str, tuple[Replace, Marker]] = {}

    def remember(self, marker: Marker, renewed_at: datetime | None = None) -> None:
        """Keep a completed marker, so that a copy later in the batch, or in the cache's lifetime, costs no request."""
        self._completed[marker.key] = marker
        if self._cache:
            self._cache.remember(self._partition, marker, renewed_at)

    async def renew(self) -> None:
        """Commit the renewals that this try's copies have made due. If that fails, the next copy tries again."""
        for some in batched(self._renewals.values(), MAX_OPERATIONS):
            with suppress(Rejection, TransientFailure):
                await self._commit_renewals(list(some))

    async def _commit_renewals(self, renewals: list[tuple[Replace, Marker]]) -> None:
        while renewals:
            try:
                await self._store.commit(self._partition, [write for write, _ in renewals])
                break
            except CommitConflict as conflict:  # Another worker has renewed that marker, but perhaps not the others.
                del renewals[conflict.index]

        for _, marker in renewals:
            self.remember(replace(marker, result=None), self._config.clock.now())

    def recall(self, message: PendingMessage, now: datetime) -> Finding | None:
        """Judge a message without a request. Return None if this process does not know its marker.

        A cached marker does not decide a copy that was enqueued after the marker was written. The producer may be
        sending its messages again because the container was recreated or restored, so the stored marker is read.
        """
        key = message.identified.key.digest
        delivery = message.identified.delivery
        cache = self._cache

        marker = self._completed.get(key)
        is_resent = False
        if marker is None:
            marker = cache.recall(self._partition, key, now) if cache else None
            if marker is None:
                return None
            is_resent = delivery.enqueued_at is not None and delivery.enqueued_at > marker.processed_at

        if is_resent or is_of_other_event(marker, delivery):
            # Forget the marker, so that it causes only one read. `_judge` remembers the marker again if it is stored.
            self._completed.pop(key, None)
            if cache:
                cache.forget(self._partition, key)
            return NoOutcome.UNKNOWN

        try:
            return self._outcome(message, marker)
        except Rejection as rejection:
            return rejection
        except TransientFailure:
            return NoOutcome.UNKNOWN  # `check` raises the same error when the pipeline reaches this message

    async def check_many(self, messages: Sequence[PendingMessage]) -> dict[PendingMessage, Finding]:
        """Read the markers of up to 100 messages in one request.

        A message is left out if its result could still depend on the messages before it.
        """
        ids = list(dict.fromkeys(message.identified.marker_id for message in messages))
        found = await self._store.read_many(self._partition, ids, bookmark=messages[0].bookmark)

        findings: dict[PendingMessage, Finding] = {}
        for message in messages:
            document = found.get(message.identified.marker_id)
            if document is None and message.stage is Stage.CONFLICTED:
                continue

            try:
                document = await self._switch_key_if_taken(message, document)
            except Exception:  # noqa: BLE001 - `check` raises the error again when it gets this message
                break

            with suppress(Rejection, TransientFailure):
                try:
                    findings[message] = self._judge(message, document)
                except FingerprintMismatch as mismatch:
                    findings[message] = mismatch
        return findings

    async def check(self, message: PendingMessage) -> Finding:
        """Read one marker. Raises a `Rejection` or `TransientFailure` if the message is neither done nor new."""
        document = await self._read(message)
        if document is None and message.stage is Stage.CONFLICTED:
            return self._after_conflict_without_marker(message)

        document = await self._switch_key_if_taken(message, document)
        try:
            return self._judge(message, document)
        except Rejection as rejection:
            if isinstance(rejection, IdentityMismatch) and document and is_tombstone(document.body):
                # Another message's entity was deleted, so the id is free.
                message.tombstones[document.id] = document
                return NoOutcome.NEW

            if message.bookmark is None:
                # A lagging replica may not show that the entity has been deleted, or that the claim has been resolved.
                message.bookmark = await self._store.latest_bookmark(self._partition)
                if message.bookmark:
                    return await self.check(message)

            if message.claim:
                message.claim.withdraw()
            raise

    def _after_conflict_without_marker(self, message: PendingMessage) -> Finding:
        """Judge a message whose commit conflicted on a marker that the next read did not find.

        The read may have reached a lagging replica, or the marker may have just expired. If the marker is inside a
        business document and the read was current, that document may violate a unique key.
        """
        marker_id = message.identified.marker_id
        if message.handler.placement.documents or message.bookmark is None:
            raise Unresolved(f"Marker {marker_id} caused a conflict but is not yet readable.")
        if message.marker_was_absent:
            raise already_exists(marker_id)

        message.marker_was_absent = True
        return NoOutcome.NEW

    async def _read(self, message: PendingMessage) -> Document | None:
        return await self._store.read(self._partition, message.identified.marker_id, bookmark=message.bookmark)

    async def _switch_key_if_taken(self, message: PendingMessage, document: Document | None) -> Document | None:
        """Give a keyless event its second key if an event of another hub wrote `document`, which has the first key.

        Return the document that is stored under the key that the message then has. A switch replaces the message's
        claim, and can commit a renewal of `document`.
        """
        if document is None or message.identified.delivery.position_enqueued_at is None:
            return document

        second = self._under_second_key(message, document)
        if second is None:
            return document

        own = await self._store.read(self._partition, second.marker_id, bookmark=message.bookmark)
        if own is None:
            try:
                await self._renew_marker(message, document)
            except CommitConflict as conflict:
                message.bookmark = conflict.bookmark
                return await self._switch_key_if_taken(message, await self._read(message))

        message.identified = second
        message.state.key = second.key
        message.claim = Claiming(self._config, message.handler, second) if message.handler.effects else None
        return own

    def _under_second_key(self, message: PendingMessage, document: Document) -> IdentifiedMessage | None:
        """Return the message under its second key, or None if no marker in `document` calls for that key."""
        try:
            marker = marker_in(document)
        except (Rejection, TransientFailure):  # `_judge` raises the same error
            return None

        earlier = map(Marker.from_json, earlier_markers(document.body, self._config.clock.now()))
        candidates = (
            with_second_key(message.handler, message.identified, stored) for stored in (marker, *earlier) if stored
        )
        return next(filter(None, candidates), None)

    async def _renew_marker(self, message: PendingMessage, document: Document) -> None:
        """Restart the time to live of another event's marker, because only that marker leads a copy to the second key.

        Raises `CommitConflict` if the document has changed since it was read.
        """
        if document.ttl and (message.handler.placement.documents or is_tombstone(document.body)):
            renewal = Replace(document.id, document.body, document.etag, ttl=document.ttl)
            await self._store.commit(self._partition, [renewal])

    def _judge(self, message: PendingMessage, document: Document | None) -> Finding:
        """Return what a stored document means for a message, and keep the completed marker or the claim in it."""
        now = self._config.clock.now()
        key = message.identified.key
        placement = message.handler.placement
        marker = marker_for(key, document, now)

        renews = self._config.renews and document and is_renewable(document, placement)
        if renews and document and marker:
            renewal = renewal_by_consumer(key.digest, document, marker, placement, now)
            if renewal:
                self._renewals[document.id] = renewal, marker

        finding = self._outcome(message, marker) if marker else NoOutcome.NEW
        if document and marker and not marker.claim:
            self.remember(marker, written_at(document, marker) if renews else None)
        elif marker or message.claim:
            # The claim's calls may now belong to another handler, whose look-ups can still resolve them.
            with_all_effects = replace(message.handler, effects=self._config.effects, transient=self._config.transient)
            message.claim = message.claim or Claiming(self._config, with_all_effects, message.identified)
            message.claim.saw(document, marker)
        return finding

    def _outcome(self, message: PendingMessage, marker: Marker) -> Finding:
        claim = marker.claim
        if claim and claim.closed and claim.refusal:  # Only an operator stores both. The refusal says to discard it.
            if self._config.repeated_by.is_timer:
                return Stale(_CLOSED_OCCURRENCE)  # A rejection would hold up the later occurrences for good.
            if self._config.repeated_by is RepeatedBy.CLIENT:
                marker = replace(marker, claim=replace(claim, refusal=Refused(_CLOSED_REQUEST)))

        identified = message.identified
        try:
            outcome = identified.judge(marker, passed(self._config))
        except Unresolved:
            # The fingerprints may be incomparable only because the id was reused, and one handler has `meaning=`.
            check_subject(message.handler, identified.delivery, identified.type_digest, marker)
            raise

        check_subject(message.handler, identified.delivery, identified.type_digest, marker)
        return outcome or NoOutcome.NEW


_OPT_OUT = "If the producer repeats a message under another subject, pass meaning=lambda delivery: ()."


def check_subject[M](handler: Handler[M], delivery: Delivery, type_digest: str | None, marker: Marker) -> None:
    """Raise `FingerprintMismatch` if both the delivery and its marker have a subject, and the two differ.

    `type_digest` stands for the type that `subject_from=` reads, which is compared in the same way.
    """
    is_other_subject = marker.subject_digest and subject_digest(delivery) not in (None, marker.subject_digest)
    is_other_type = marker.type_digest and type_digest not in (None, marker.type_digest)
    if (is_other_subject or is_other_type) and handler.compares_subjects:
        key = Description(f" (consumer {marker.consumer}, key {marker.key})", summary="")
        cause = f" was processed with another subject. Give different messages different ids. {_OPT_OUT}"
        raise FingerprintMismatch(joined(f"Message {marker.message_id}", key, cause))
