"""Predicts what resubmitting a message would do, without running its handler.

It parses the message with the consumer's parser and reads the message's deduplication marker.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import timedelta
from enum import StrEnum
from typing import Any, NoReturn

from ....idempotency import (
    Busy,
    Delivery,
    Document,
    Duplicate,
    IdempotentConsumer,
    Ignored,
    InboxMarker,
    Operation,
    Place,
    Reason,
    Rejected,
    Rejection,
    Store,
    Superseded,
    TransientFailure,
    UnitOfWork,
    silent,
)
from ....idempotency.database.store import AnyOf, Traits, Where
from ....idempotency.diagnostics.code_locations import place_of
from ....idempotency.effects.stored_claims import StoredClaim
from ....idempotency.errors import Unwanted
from ....idempotency.keys.named import named_partition
from ....idempotency.ordering.versions import far_future, is_far_future
from ...commands import LIST_CALLS, Action, Command, Options
from ...risks import Risk, RiskKind, Risks, kinds_of, refusal_of
from ..causes import OVERTAKEN, cause_of, ended_as_stale
from ..identification import documents_at, marker_place_of
from .age import Doubt, assured_retention, doubt_about, rules_out_doubt
from .repeated_calls import risk_of_repeating

RETRY_BUDGET = 10.0
"""Seconds for which transient failures are retried. It is short because an operator is waiting, and can try again."""


class Advice(StrEnum):
    SEND = "send"
    """The message has not been processed, and its consumer can parse it."""
    DONE = "done"
    """The message has already been processed with the same content, or its type is ignored."""
    SKIP = "skip"
    """The message would fail again, or could be processed twice."""


@dataclass(frozen=True, slots=True)
class Prediction:
    advice: Advice
    why: str
    is_ignored: bool = False
    remedy: Options | None = None
    """The command or options that do what `why` advises for a skipped message."""
    reason: str = ""
    """The reason for which the consumer would reject the message, if it would."""
    has_raised: bool = False
    """Whether the app's code failed on this machine, which says nothing certain about the message."""
    description: str = ""
    """The description with which the consumer would reject the message, if it has a `reason`."""
    reassures: bool = False
    """Whether `why` only says that all is well, so that a risk or a remark replaces it."""
    risks: tuple[Risk, ...] = ()
    """The harm that sending the copy may do."""
    remarks: tuple[str, ...] = ()
    """What the operator must be told of a copy, although it is no harm."""
    has_no_marker: bool = False
    """Whether the message counts as unprocessed only because no marker was found."""
    is_read_differently: bool = False
    """Whether the app will read another key, partition or version in the copy than in its original."""

    @property
    def text(self) -> str:
        """`why`, with the remarks and the risks."""
        if self.advice is Advice.SKIP:
            return self.why
        added = [*self.remarks, *(risk.text for risk in self.risks)]
        return " ".join(filter(None, added if added and self.reassures else [self.why, *added]))

    def with_risk(self, kind: RiskKind, text: str) -> "Prediction":
        """Add a risk, if there is a text and the message is to be sent."""
        return self.with_risks([Risk(kind, text)] if text else [])

    def with_risks(self, risks: Iterable[Risk]) -> "Prediction":
        return replace(self, risks=(*self.risks, *risks)) if self.advice is Advice.SEND else self

    def with_remark(self, text: str) -> "Prediction":
        return replace(self, remarks=(*self.remarks, text)) if text and self.advice is Advice.SEND else self

    def with_doubt(self, doubt: Doubt | None, *, is_accepted: bool = False) -> "Prediction":
        """Add that a missing marker may have expired. If the operator has accepted that, it is only a remark."""
        if not (doubt and self.has_no_marker):
            return self
        return self.with_remark(doubt.value) if is_accepted else self.with_risk(RiskKind.DUPLICATE, doubt.value)

    def unless_refused(self, risks: Risks) -> "Prediction":
        """Skip the message if it has a risk that the operator has not accepted."""
        refused = risks.refuse(self.risks) if self.advice is Advice.SEND else ()
        if not refused:
            return self
        return Prediction(Advice.SKIP, refusal_of(refused), remedy=Options(accepted=kinds_of(refused)), risks=refused)


async def predict(
    consumer: IdempotentConsumer[Any], messages: Sequence[Sequence[Delivery]], *, beyond_retention: bool = False
) -> list[Prediction]:
    """Predict the outcome of resubmitting each message. Raises `TransientFailure` in an outage.

    Each message is given as a list of `Delivery` objects: usually one, or one per event if its body is a batch of
    events. If a message was enqueued a whole retention ago and has no marker, the advice is to skip it, unless
    `beyond_retention` is set. For every other `Doubt`, the caller adds a risk with `Prediction.with_doubt`.
    """
    deliveries = [delivery for message in messages for delivery in message]
    if not consumer.latest_state:
        places = [marker_place_of(consumer, delivery) for delivery in deliveries]
        prefetched: dict[Place, Document | None] = dict.fromkeys(filter(None, places))
        store = _ReadOnlyStore(consumer.store, prefetched | await documents_at(consumer.store, prefetched))
        reader = replace(read_only(consumer), store=store)
        predictions = [
            await _from_marker(reader, delivery, store.claim_at(place), beyond_retention=beyond_retention)
            for delivery, place in zip(deliveries, places, strict=True)
        ]
    else:
        predictions = [_from_content(consumer, delivery) for delivery in deliveries]

    remaining = iter(predictions)
    return [_combined([next(remaining) for _ in message]) for message in messages]


def read_only(consumer: IdempotentConsumer[Any]) -> IdempotentConsumer[Any]:
    """Return a copy of the consumer that parses messages and reads markers, but never writes.

    The copy's handler runs only for a message that has no marker. It raises `Superseded`, which prevents a commit and
    produces the outcome `Stale`. From this copy, `Stale` therefore means "not processed yet".
    """

    async def unprocessed(message: object, work: UnitOfWork) -> None:  # noqa: ARG001 - required handler signature
        raise Superseded("Not previously processed.")

    handlers = tuple(replace(handler, function=unprocessed, effects=(), versions=None) for handler in consumer.handlers)
    store = _ReadOnlyStore(consumer.store, {})
    return replace(consumer, store=store, handlers=handlers, sessions=None, cache=None, renews=False, hook=silent)


def retention_of(consumer: IdempotentConsumer[Any]) -> timedelta | None:
    """The TTL of the consumer's markers, or None if it has no markers or they never expire."""
    placement = consumer.placement
    return placement.retention.duration if isinstance(placement, InboxMarker) else None


def raised(error: Exception) -> str:
    """Describe an exception from the app's code by type and location only. Its text may contain message data."""
    return f"The app's code raised {place_of(error)}. Fix the code or edit the message."


async def _from_marker(
    reader: IdempotentConsumer[Any], delivery: Delivery, stored: StoredClaim | None, *, beyond_retention: bool
) -> Prediction:
    try:
        outcome = await reader.consume(delivery, retry_budget=0)
    except TransientFailure as failure:  # For example, a newer release of this library wrote the marker.
        return Prediction(Advice.SKIP, str(failure), has_raised=failure.from_handler)
    except Exception as error:  # noqa: BLE001 - one message must not stop the others
        return Prediction(Advice.SKIP, raised(error), has_raised=True)
    match outcome:
        case Duplicate(processed_at=at):
            return Prediction(Advice.DONE, f"Processed at {at:%Y-%m-%d %H:%M:%S} with the same content.")
        case Ignored(description=description):
            return Prediction(Advice.DONE, description, is_ignored=True)
        case Rejected(reason=reason, description=description):
            return _stored_refusal(stored, outcome) or _rejected(reason, description)

    has_no_marker = not (stored and rules_out_doubt(stored.marker))
    retention = assured_retention(reader)
    if has_no_marker and retention is not None and doubt_about(reader, delivery.enqueued_at) is Doubt.EXPIRED:
        why = f"Older than the marker retention of {retention.days} days, so it could be processed twice."
        if beyond_retention:
            return Prediction(Advice.SEND, why)
        advice = "Check whether its documents exist; if not, resubmit it beyond retention."
        return Prediction(Advice.SKIP, f"{why} {advice}", remedy=Options(beyond_retention=True))
    if isinstance(outcome, Busy):
        return Prediction(Advice.SEND, "Another copy is being processed. If that succeeds, this one is a duplicate.")
    return Prediction(Advice.SEND, "Not previously processed.", reassures=True, has_no_marker=has_no_marker)


def _rejected(reason: Reason, description: str) -> Prediction:
    return Prediction(Advice.SKIP, f"{reason}: {description}", reason=reason, description=description)


def _stored_refusal(stored: StoredClaim | None, outcome: Rejected) -> Prediction | None:
    """Name the step that unblocks a message, if it was rejected only because its marker says so."""
    if stored and outcome.reason is Reason.FINGERPRINT_MISMATCH:
        cause = "A run with other content claimed this id for external calls, and has not committed."
        advice = f"A corrected message needs a new id. {risk_of_repeating([stored.marker])}".rstrip()
        return _rejected(outcome.reason, f"{cause} {advice}")
    if stored is None or stored.claim.closed:
        return None
    refusal = stored.claim.refusal
    if refusal is None or refusal.reason != outcome.reason:
        return None
    cause = f"{refusal.reason}: {cause_of(refusal.description).rstrip('.')}."
    if refusal.reason is Reason.UNCERTAIN:
        return Prediction(Advice.SKIP, f"{cause} Resolve the call first.", remedy=LIST_CALLS)
    if ended_as_stale(refusal.reason, refusal.description):
        return Prediction(Advice.SKIP, f"{cause} {OVERTAKEN} Close its calls.", remedy=LIST_CALLS)
    why = f"{cause} This is the stored refusal, and no call was made now. Lift it first."
    return Prediction(Advice.SKIP, why, remedy=Command(Action.LIFT, (f"{stored.marker.key}:{stored.partition}",)))


def _from_content(consumer: IdempotentConsumer[Any], delivery: Delivery) -> Prediction:
    if len(delivery.body) > consumer.max_body_bytes:
        return _rejected(Reason.TOO_LARGE, f"The body exceeds {consumer.max_body_bytes:,} bytes.")
    try:
        if delivery.rejection:
            raise delivery.rejection
        chosen = consumer.handler_for(delivery)
        state = chosen.function(chosen.parse(delivery))
        named_partition(chosen.partition(delivery), consumer.store)
        if is_far_future(state.version, consumer.clock.now()):
            raise far_future()
    except Unwanted as unwanted:
        return Prediction(Advice.DONE, str(unwanted), is_ignored=True)
    except Rejection as rejection:
        return _rejected(rejection.reason, rejection.description)
    except Exception as error:  # noqa: BLE001 - one message must not stop the others
        return Prediction(Advice.SKIP, raised(error), has_raised=True)
    return Prediction(Advice.SEND, "Applied unless a newer version is stored.", reassures=True)


def _combined(predictions: Sequence[Prediction]) -> Prediction:
    """Combine the predictions for the events in one message: SKIP takes precedence, then SEND, then DONE.

    A message can only be sent whole. Any of its events that were already processed are then ignored as duplicates.
    """
    for advice in (Advice.SKIP, Advice.SEND):
        if found := [each for each in predictions if each.advice is advice]:
            return replace(found[0], has_no_marker=any(each.has_no_marker for each in found))
    return predictions[0] if predictions else Prediction(Advice.DONE, "The batch is empty.")


@dataclass(frozen=True, slots=True)
class _ReadOnlyStore:
    """A `Store` that never writes, and that answers from the markers that were read for many messages at once."""

    store: Store
    documents: Mapping[Place, Document | None]

    def claim_at(self, place: Place | None) -> StoredClaim | None:
        """Return the prefetched claim at this place, if there is one."""
        document = self.documents[place] if place else None
        return StoredClaim.of(place[0], document) if place and document else None

    @property
    def partition_property(self) -> str:
        return self.store.partition_property

    @property
    def traits(self) -> Traits:
        return self.store.traits

    async def read(self, partition: str, id: str, *, bookmark: str | None = None) -> Document | None:
        if (partition, id) in self.documents:
            return self.documents[partition, id]
        return await self.store.read(partition, id, bookmark=bookmark)

    async def read_many(
        self, partition: str, ids: Sequence[str], *, bookmark: str | None = None
    ) -> Mapping[str, Document]:
        return await self.store.read_many(partition, ids, bookmark=bookmark)

    async def read_across(self, places: Sequence[Place]) -> Mapping[Place, Document]:
        return await self.store.read_across(places)

    async def find(
        self, partition: str, where: Where | AnyOf, *, limit: int, bookmark: str | None = None
    ) -> Sequence[Document]:
        return await self.store.find(partition, where, limit=limit, bookmark=bookmark)

    async def latest_bookmark(self, partition: str) -> str | None:  # noqa: ARG002 - `Store` requires it
        return None

    async def commit(self, partition: str, operations: Sequence[Operation]) -> NoReturn:  # noqa: ARG002
        """Write nothing, and report the message as not processed.

        The consumer calls this only to update the marker of a message whose external calls were left unfinished.
        """
        raise Superseded("Not previously processed.")
