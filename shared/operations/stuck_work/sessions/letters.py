"""Reads, copies and finally removes the dead letters that a repair of sessions needs."""

import math
from collections.abc import Collection, Iterable, Sequence
from contextlib import aclosing
from dataclasses import dataclass, replace
from itertools import batched

from ....app import Service
from ....idempotency import Reason
from ....idempotency.database.store import MAX_DOCUMENTS_PER_READ
from ....idempotency.ordering.backlog import Address
from ....idempotency.ordering.missing import Entry
from ....idempotency.ordering.session_documents import list_of
from ...audit.trail import RESUBMITTED, Audit
from ...environment.services import Services
from ...errors import Gaps, gather
from ...failed_messages.copies.dropped_copies import KEPT, VersionsNote
from ...failed_messages.copies.prediction import Advice, Prediction, predict
from ...failed_messages.copies.redelivery import Copy, Redelivery
from ...failed_messages.copies.session_order import SessionOrder
from ...failed_messages.identification import deliveries_of, is_ignored, may_be_strict
from ...failed_messages.model import FailedMessage, OpenMessage
from ...failed_messages.repair.discard import Discard
from ...failed_messages.repair.open_calls import open_calls
from ...failed_messages.repair.resubmission import Resubmission
from ...failed_messages.repair.results import Result, remarks_on
from ...failed_messages.sources.dead_letters import DeadLetters, Feed
from ...failed_messages.sources.lock_errors import NotOpened
from ...groups import group_by
from ...risks import Risk, Risks, described
from ...text import first_names
from .awaited_letters import AwaitedLetters, MissingVersion, lists_of, one_to_send
from .blocked import read_documents
from .model import BlockedSession

_NAMES_SHOWN = 10
_MAX_PER_ROUND = 100
"""The most copies that are sent together. One entry can wait for any number of missing versions."""
_IGNORED = f"Its type is ignored, so a copy is sent only to end its session's wait for it. {KEPT}"


@dataclass(frozen=True, slots=True)
class Obstacle:
    """The first awaited message for which no copy can be sent."""

    index: int
    entry: Entry
    letter: FailedMessage | None
    """None if the message has no dead letter."""
    refusal: str = ""
    """Why a copy would fail. Empty if the app has rejected a copy."""
    is_unreadable: bool = False
    """Whether the app's code has failed on the dead letter in this command."""
    risks: Sequence[Risk] = ()
    """The risks of a copy that the operator has not accepted."""


class SessionLetters:
    """The dead letters of one consumer. Only their summaries are kept in memory."""

    def __init__(
        self,
        services: Services,
        source: DeadLetters,
        feed: Feed,
        redelivery: Redelivery,
        audit: Audit | None,
        risks: Risks,
    ) -> None:
        """Without `audit`, nothing is sent or removed."""
        self.source = source
        self.sent: dict[str, FailedMessage] = {}
        self.sending: Sequence[str] = ()
        """The dead letters whose copies may or may not have been sent, if sending has failed."""
        self._services = services
        self._declared = services.consumers[feed.consumer]
        self.versions_note = VersionsNote(self._declared)
        self._feed = feed
        self._redelivery = redelivery
        self._audit = audit
        self._resubmission = Resubmission(services=services, source=source, audit=audit, risks=risks)
        self._index = AwaitedLetters()
        self._send_numbers: dict[str, int] = {}
        """The order in which the copies of the `sent` dead letters were sent."""
        self._all: list[FailedMessage] = []
        self._at_risk: dict[str, Result] = {}

    async def read(self, *, from_start: bool = False) -> list[FailedMessage]:
        """Return the dead letters that have arrived since the last call."""
        arrived = await self._feed.arrivals(from_start=from_start)
        for letter in arrived:
            self._index.add(letter)
        self._all += arrived
        return arrived

    def copies(self, session: BlockedSession, entry: Entry) -> list[FailedMessage]:
        return self._index.copies(session.address, entry)

    def with_missing_versions(self, session: BlockedSession, entries: Sequence[Entry]) -> list[Entry]:
        return self._index.with_missing_versions(session.address, entries)

    def may_be_strict(self, session: BlockedSession, entry: Entry) -> bool:
        """Whether an awaited message may have a strict version. Without a dead letter, its handler is unknown."""
        copies = self.copies(session, entry)
        return any(letter.may_be_strict for letter in copies) if copies else may_be_strict(self._declared)

    async def send(self, session: BlockedSession, entries: Sequence[Entry]) -> Obstacle | None:
        """Send a copy for each of `entries` that has none under way, up to the first obstacle."""
        due, obstacle = self._due(session, entries)
        # Peeking again leaves out a dead letter that another operator has discarded since it was first seen.
        opened = await self._feed.peek([letter for _, letter in due])
        predictions = await self._predict(list(opened.values()))
        copies = []
        for index, letter in due:
            if letter.name not in opened:
                self._index.remove(letter)
                if isinstance(entries[index], MissingVersion):
                    continue  # Its discard is no obstacle, because the producer may have sent that version again.
                obstacle = Obstacle(index, entries[index], None)
                break
            copy = self._resubmission.copy(self._declared, opened[letter.name])
            prediction = await self._resubmission.checked(self._redelivery, copy, predictions[letter.name])
            if prediction.advice is not Advice.SKIP:
                prediction = await self._judged(copy, prediction)
            if prediction.advice is Advice.SKIP:
                refusal = described(prediction.risks) or prediction.why
                obstacle = Obstacle(index, entries[index], letter, refusal, prediction.has_raised, prediction.risks)
                break
            copies.append(copy)
        if self._audit and copies:
            subjects = [
                self._resubmission.subject(self._declared, copy, is_at_risk=copy.name in self._at_risk)
                for copy in copies
            ]
            async with self._audit.recording(RESUBMITTED, subjects, {"repair": session.name}):
                self.sending = [copy.name for copy in copies]
                await self._redelivery.deliver(copies)
                self.sending = ()
        for copy in copies:
            self.sent[copy.name] = copy.original.failed
            self._send_numbers[copy.name] = len(self.sent)
        return obstacle

    async def _judged(self, copy: Copy, predicted: Prediction) -> Prediction:
        """Foresee the risks of a copy. It is sent even if its message is processed, because the session waits."""
        declared = self._declared
        deliveries = deliveries_of(declared, copy.delivery)
        prediction = Prediction(Advice.SEND, "", has_no_marker=predicted.has_no_marker)
        if all(is_ignored(declared, delivery) for delivery in deliveries):
            prediction = prediction.with_remark(_IGNORED)
        if len(deliveries) > 1:  # An awaited message is never dropped as given up, but another event of its batch is.
            prediction = await SessionOrder(declared).with_giving_up(prediction, deliveries)

        prediction = self._resubmission.judged(declared, copy, prediction)
        self.versions_note.consider(copy, prediction)
        if prediction.advice is Advice.SEND and (prediction.risks or prediction.remarks):
            self._at_risk[copy.name] = Result.of(copy.name, prediction)
        return prediction

    @property
    def remarks(self) -> list[str]:
        return remarks_on(self._at_risk.values())

    def _due(
        self, session: BlockedSession, entries: Sequence[Entry]
    ) -> tuple[list[tuple[int, FailedMessage]], Obstacle | None]:
        """Return the dead letters to send, each with the index of its first entry. A batch of events has several."""
        due: dict[str, tuple[int, FailedMessage]] = {}
        session_ids = set[str | None]()
        oldest_under_way = math.inf
        for index, entry in enumerate(entries):
            copies = self.copies(session, entry)
            if not copies:
                unreadable = next(iter(self._index.unreadable(session.address, entry)), None)
                return list(due.values()), Obstacle(index, entry, unreadable, is_unreadable=bool(unreadable))
            letter = one_to_send(copies)
            session_ids.add(letter.session_id)
            if self._audit and len(session_ids) > 1:
                break  # A partition's list can mix sessions, between which the broker keeps no order.
            if letter.name in self.sent:
                oldest_under_way = min(oldest_under_way, self._send_numbers[letter.name])
                continue
            if letter.reason != Reason.BLOCKED and any(each.name in self.sent for each in copies):
                return list(due.values()), Obstacle(index, entry, letter)
            if any(self._send_numbers.get(copy.name, 0) > oldest_under_way for copy in copies):
                break  # This copy is back before an earlier one, so that one has failed, and must be found first.
            due.setdefault(letter.name, (index, letter))
            if len(due) == _MAX_PER_ROUND:
                break
        return list(due.values()), None

    async def _predict(self, messages: Sequence[OpenMessage]) -> dict[str, Prediction]:
        """A message that was only blocked is sent without a prediction, so that the app records any fault of its own.

        That is safe at any age, because it had no marker when it was blocked. Other events of its batch may have one.
        """
        deliveries = {each.failed.name: deliveries_of(self._declared, each.delivery) for each in messages}
        predictions = dict.fromkeys(deliveries, Prediction(Advice.SEND, "Only blocked."))
        doubtful = [
            each.failed.name
            for each in messages
            if each.failed.reason != Reason.BLOCKED or len(deliveries[each.failed.name]) > 1
        ]
        predicted = await predict(self._declared.consumer, [deliveries[name] for name in doubtful])
        return predictions | dict(zip(doubtful, predicted, strict=True))

    async def discard_first(self, session: BlockedSession, gaps: Gaps) -> FailedMessage | None:
        """Discard the dead letters of the first message. A batch that holds other events too is kept, and returned."""
        first, *later = session.entries
        # An entry that has only an id also matches the later messages that share it.
        still_awaited = {entry["key"] for entry in later} - {first["key"]}
        copies = self.copies(session, first)
        opened = (await self._feed.peek(copies)).values()
        batches = {copy.failed.name for copy in opened if len(deliveries_of(self._declared, copy.delivery)) > 1}
        letters = [letter for letter in copies if letter.name not in batches and not letter.keys & still_awaited]
        for name, calls in (await open_calls(self._services, list(opened))).items():
            gaps.warn(f"{name}: {calls}")

        def report(result: Result) -> None:
            detail = "The audit trail keeps a copy." if result.outcome.removes else result.detail
            gaps.note(f"{result.name}: {result.outcome.label(dry_run=not self._audit)}. {detail}")

        await Discard(services=self._services, source=self.source, audit=self._audit).run(letters, report)
        for letter in letters:
            self._index.remove(letter)
        return one_to_send([letter for letter in copies if letter.name in batches]) if batches else None

    async def clear_up(self, opened: Collection[Address], gaps: Gaps) -> None:
        """Remove the dead letters that were sent, and those of the `opened` lists whose messages are processed.

        The latter are the producer's copies, or are left from an interrupted repair.
        """
        if not self._audit:
            return
        for sent in _by_queue(self.sent.values()):
            await self._remove(sent, gaps)
        others = await self._unsent_in_open_sessions(opened)
        processed = []
        for some in batched(others, MAX_DOCUMENTS_PER_READ):
            messages = list((await self._feed.peek(some)).values())
            deliveries = [deliveries_of(self._declared, each.delivery) for each in messages]
            async with self._services.calling(Service.COSMOS, timeout=None):
                predictions = await predict(self._declared.consumer, deliveries)
            processed += [
                each.failed for each, seen in zip(messages, predictions, strict=True) if seen.advice is Advice.DONE
            ]
        for letters in _by_queue(processed):
            await replace(self._resubmission, to=letters[0].successor).run(letters, lambda _: None)
        unprocessed = {each.name for each in others} - {each.name for each in processed}
        left = await self._feed.peek([each for each in others if each.name in unprocessed])
        if left:
            names = first_names(left, _NAMES_SHOWN)
            gaps.note(
                f"No session waited for these dead letters, so they were not resubmitted: {names}. "
                "One may have reused the id of another message. `status` names the next step."
            )

    async def _unsent_in_open_sessions(self, opened: Collection[Address]) -> list[FailedMessage]:
        """A session is open only if neither its own list nor its partition's has entries."""
        unsent = [letter for letter in self._all if letter.name not in self.sent]
        candidates = [letter for letter in unsent if not lists_of(letter).isdisjoint(opened)]
        unknown = {address for letter in candidates for address in lists_of(letter) if address not in opened}
        documents = await read_documents(self._services, self._feed.consumer, unknown)
        blocked = {address for address, body in documents.items() if list_of(body)}
        return [letter for letter in candidates if lists_of(letter).isdisjoint(blocked)]

    async def _remove(self, sent: Sequence[FailedMessage], gaps: Gaps) -> None:
        left = {letter.name: letter for letter in sent}
        try:
            async with aclosing(self.source.open(sent, lock=True)) as batches:
                async for batch in batches:
                    await gather(each.remove(RESUBMITTED) for each in batch)
                    for each in batch:
                        left.pop(each.failed.name, None)
        except NotOpened as error:
            gaps.note(f"{error} They were resubmitted, so `dead-letters resubmit` only has to remove them.")
            left = {name: letter for name, letter in left.items() if name not in error.reasons}
        if left:
            names = first_names(left, _NAMES_SHOWN)
            gaps.note(
                f"Another command has removed or locked {len(left):,} of the dead letters: {names}. "
                "They had already been resubmitted, so discarding them has not kept them from being processed."
            )


def _by_queue(letters: Iterable[FailedMessage]) -> Iterable[list[FailedMessage]]:
    """During a rename, a consumer has two dead-letter queues."""
    return group_by(letters, lambda letter: letter.consumer).values()
