"""Records a gap in a session whenever one of its messages is rejected, so that no message goes missing unnoticed.

A handler's commit removes only the first entry of a list (`sessions.py`). Every other change is made here, in a commit
of its own, before the message is settled. If that commit fails, the message is delivered again.

`_action_for` takes the first row that fits an outcome. `session_documents.py` explains repeats.

    Outcome     Case                                              Action
    Rejected    its strict version is too old to compare          REMOVE
    Rejected    any other                                         ADD
    Processed   it has passed the entry that waits for it         REMOVE_PASSED
    Processed   it was edited, may have a repeat, or took its     REMOVE_REPEATS
                turn in a commit whose response was lost
    Duplicate   any                                               REMOVE_COPIED
    Ignored     an operator has resubmitted it                    REMOVE
    Stale       it is not ignored                                 REMOVE
    any other                                                     none

A message that fails at its last delivery counts as rejected.
"""

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from enum import Enum, auto
from functools import partial
from typing import Any

from ..config.consumer_config import ConsumerConfig
from ..config.sessions import AfterRejection, SessionSettings
from ..delivery import Delivery
from ..diagnostics.code_locations import place_of
from ..errors import CommitConflict, Contended, Failed, Reason, Rejection, TransientFailure
from ..hooks import LineBroken
from ..ordering.backlog import SCHEMA, Address
from ..ordering.early_versions import EARLY_VERSION, StrictVersion, waits_for
from ..ordering.missing import LIKELY_KEY, RESUBMITTED_TO, Entry, before_renaming, is_same, position, traits_of
from ..ordering.session_changes import Change, apply_change, sweep_quietly
from ..ordering.session_documents import SessionDocument, SessionDocuments, address_of
from ..outcome import Duplicate, Ignored, Processed, Rejected, Stale
from ..retries.backoff import Backoff
from ..retries.classification import OUTAGES, ExceptionTypes
from ..retries.delivery_state import DeliveryState
from ..retries.policy import describe_failure
from .identification import partition_of, session_entry, strict_version_of

_WITH_BODY_HASH = 2
"""The schema version of a document whose entries may have `bodyHash`. Version 1 documents have no version field."""
_CONFLICT_SECONDS = 20.0
"""How long a change is retried after conflicts, even if the retry budget is spent.

Sessions that fail together compete for the roster. One that gave up at its last delivery would pass its gap.
"""
_MAX_UNWRITTEN_GAPS = 100
"""The maximum number of gaps that are kept in memory during a database outage.

Each gap holds on to its message, and arises only after that message has used up all its deliveries.
"""


class _Action(Enum):
    ADD = auto()
    """List the message, or update its entry. A version that the first entry waits for takes the first place."""
    REMOVE_PASSED = auto()
    """Remove the entries of exactly this message and of its original, which may be anywhere in either list."""
    REMOVE_REPEATS = auto()
    """Remove the further entries of exactly this message. It has filled its gap, and must not fill another one."""
    REMOVE_COPIED = auto()
    """Remove the entry that matches, unless it may stand for a different message with the same id."""
    REMOVE = auto()
    """Remove the entry that matches."""


def _action_for(state: DeliveryState) -> _Action | None:
    turn = state.turn
    match state.outcome:
        case Rejected(leaves_gap=False):  # It may have been listed while its session was blocked.
            return _Action.REMOVE
        case Rejected():
            return _Action.ADD
        case Processed() if turn and turn.passes_first:
            return _Action.REMOVE_PASSED
        case Processed() if before_renaming(state.delivery):
            # Its new identity may be listed too: for the producer's own correction, or by 0.5.0, which sees no slots.
            return _Action.REMOVE_REPEATS
        case Processed() if turn and (turn.may_have_repeat or state.lost_commit_response):
            return _Action.REMOVE_REPEATS
        case Duplicate():  # Another worker may have committed the message after its rejection.
            return _Action.REMOVE_COPIED
        case Ignored():  # A resubmitted message's type may have been added to `ignore=` since its rejection.
            return _Action.REMOVE if _is_resubmitted(state) else None
        case Stale():
            return _Action.REMOVE
    return None


@dataclass(frozen=True, slots=True)
class _Session:
    """What is known of a message's session. Its id keeps the order while the app cannot read the partition."""

    id: str | None
    partition: str | None

    def is_same(self, other: "_Session") -> bool:
        if self.id and self.id == other.id:
            return True
        return self.partition is not None and self.partition == other.partition


@dataclass(frozen=True, slots=True)
class _Update:
    """A change that is to be made to a session's document."""

    session_id: str | None
    partition: str
    change: Change

    @property
    def session(self) -> _Session:
        return _Session(self.session_id, self.partition)


class Sessions[M]:
    """Runs the deliveries of a session consumer, and records each gap before the next delivery starts."""

    def __init__(self, config: ConsumerConfig[M], sessions: SessionSettings) -> None:
        self._config = config
        self._sessions = sessions
        self._blocks = sessions.after_rejection is AfterRejection.STOP
        self._unwritten: list[_Update] = []

    async def run(
        self,
        states: Sequence[DeliveryState],
        run: Callable[[Sequence[DeliveryState]], Awaitable[None]],
        deadline: float,
    ) -> None:
        """Process the deliveries one after another, and give each an outcome or an error."""
        backoff = Backoff(deadline, self._config.clock, self._config.random)
        failed: dict[_Session, DeliveryState] = {}

        for state in states:
            session = _Session(state.delivery.session_id, self._read_partition(state))
            earlier = next((failed[other] for other in failed if other.is_same(session)), None)
            if earlier:
                state.wait_for(earlier)
            elif await self._write(session, state, backoff):
                await run([state])

            self._reject_if_last_delivery(state)
            await self._record_outcome(session, state, backoff)
            if state.error:
                failed.setdefault(_Session(session.id, state.partition or session.partition), state.cause)

    def _read_partition(self, state: DeliveryState, raising: ExceptionTypes = ()) -> str | None:
        return partition_of(self._config, state.delivery, even_if_ignored=_is_resubmitted(state), raising=raising)

    def _is_last_delivery(self, state: DeliveryState) -> bool:
        return state.delivery.attempt >= self._sessions.max_deliveries

    def _reject_if_last_delivery(self, state: DeliveryState) -> None:
        """Reject a failed message that the broker would otherwise dead-letter, which would leave no gap."""
        error = state.error
        if not (self._is_last_delivery(state) and isinstance(error, Exception)):
            return

        when = f"at the last of {self._sessions.max_deliveries} deliveries"
        if isinstance(error, TransientFailure) and error.early_version:
            rejection = Failed(f"{describe_failure(error)}, {when}.")
            rejection.__cause__ = error
        else:
            why = "Claimed by another worker" if isinstance(error, Contended) else place_of(error)
            rejection = Failed(f"{why}, {when}.")
        state.fail(rejection)

    async def _record_outcome(self, session: _Session, state: DeliveryState, backoff: Backoff) -> None:
        """Record that a message is missing from its session, or that it is no longer missing."""
        outcome = state.outcome
        turn = state.turn
        # After a lost response, the turn can be that of a later run, which was not committed.
        if isinstance(outcome, Processed) and state.partition and turn and not state.lost_commit_response:
            address = Address(self._config.name, state.partition, turn.session_id)
            await sweep_quietly(self._config.store, address, turn.vacated)

        action = _action_for(state)
        if action is None:
            return

        try:
            partition, message = await self._describe_with_retries(state, backoff)
        except TransientFailure as failure:
            _redeliver(state, failure)
            return

        partition = partition or session.partition
        if partition is None:
            return
        if isinstance(outcome, Rejected) and outcome.leaves_gap:
            await self._record_gap(partition, message, state, backoff, outcome.reason)
            return

        # A copy that took its turn in a session's list may lack that session's id.
        session_id = (turn and turn.session_id) or session.id
        update = _Update(session_id, partition, _removal(action, message, state))
        await self._write(update.session, state, backoff, update)

    async def _describe_with_retries(self, state: DeliveryState, backoff: Backoff) -> tuple[str | None, Entry]:
        """Return a message's partition and entry. Raises `TransientFailure` if another delivery should read them.

        Only an outage is retried. Any other exception probably comes from the invalid message itself, and waiting
        would only stall its session.
        """
        if isinstance(state.rejected_for, OUTAGES):  # The retry policy has already waited as long as it may.
            return self._describe(state)

        while True:
            try:
                return self._describe(state, raising=OUTAGES)
            except OUTAGES as error:
                failure = TransientFailure(f"The app's code raised {place_of(error)}.")

            delay = backoff.next_delay(failure)
            if delay is not None:
                await self._config.clock.sleep(delay)
            elif self._is_last_delivery(state):
                return self._describe(state)
            else:
                raise failure

    def _describe(self, state: DeliveryState, raising: ExceptionTypes = ()) -> tuple[str | None, Entry]:
        partition = state.partition or self._read_partition(state, raising)
        return partition, session_entry(self._config, state.key, state.delivery, raising=raising)

    async def _record_gap(
        self, partition: str, message: Entry, state: DeliveryState, backoff: Backoff, reason: Reason
    ) -> None:
        delivery = state.delivery
        entry = _entry_of_rejected(message, reason)
        version = strict_version_of(self._config, delivery) if self._blocks else None
        is_missing = True

        async def add(documents: SessionDocuments) -> None:
            nonlocal is_missing
            if self._blocks:
                is_missing = await _add_awaited(documents, message, entry | _early_version(state), delivery, version)
            else:
                _add_passed_over(documents.partition_document, message, entry, delivery)

        gap = _Update(delivery.session_id, partition, add)
        if await self._write(gap.session, state, backoff, gap):
            if is_missing and reason is not Reason.BLOCKED:
                _report_gap(self._config, state, reason, stopped=self._blocks)
        elif self._is_last_delivery(state):  # The broker dead-letters the message anyway.
            self._unwritten.append(gap)
            del self._unwritten[:-_MAX_UNWRITTEN_GAPS]
            _report_gap(self._config, state, reason, stopped=False)

    async def _write(
        self, session: _Session, state: DeliveryState, backoff: Backoff, update: _Update | None = None
    ) -> bool:
        """Write the session's unwritten gaps, then `update`.

        If that fails, return False and give the delivery a transient error, so that it is redelivered.
        """
        try:
            for unwritten in [gap for gap in self._unwritten if gap.session.is_same(session)]:
                await self._write_with_retries(unwritten, backoff)
                self._unwritten = [gap for gap in self._unwritten if gap is not unwritten]
            if update:
                await self._write_with_retries(update, backoff)
        except Rejection:
            pass  # The store cannot hold this partition, so there is no session to block.
        except TransientFailure as failure:
            _redeliver(state, failure)
            return False
        return True

    async def _write_with_retries(self, update: _Update, backoff: Backoff) -> None:
        config = self._config
        address = address_of(config.name, update.partition, update.session_id if self._blocks else None)
        conflicts = Backoff(config.clock.monotonic() + _CONFLICT_SECONDS, config.clock, config.random)

        while True:
            try:
                return await apply_change(config.store, address, update.change)
            except TransientFailure as failure:
                await config.clock.sleep(backoff.delay_after(failure))
            except CommitConflict as conflict:
                await config.clock.sleep(conflicts.delay_after(TransientFailure(str(conflict))))


def _is_resubmitted(state: DeliveryState) -> bool:
    return RESUBMITTED_TO in state.delivery.properties


def _redeliver(state: DeliveryState, cause: Exception) -> None:
    state.outcome = None
    state.error = TransientFailure(f"The session's gap cannot be recorded: {cause}")


async def _add_awaited(
    documents: SessionDocuments, message: Entry, entry: Entry, delivery: Delivery, version: StrictVersion | None
) -> bool:
    """Make the session wait for this message. Return False for a copy of a given-up one, which leaves no gap."""
    found = await documents.find(message, delivery)
    if not found:
        # Several messages can have reused one id, so its key does not prove that this is a copy.
        if entry["reason"] != Reason.FINGERPRINT_MISMATCH and documents.is_given_up(message, delivery):
            return False
        documents.forget_given_up(entry)

    blocking = documents.blocking()
    if version and blocking and waits_for(await blocking.backlog.first(), version):
        # Only a list's first message gets advice, and can be given up.
        if found:
            await documents.remove(*found)
        document = blocking
        document.backlog.prepend(entry)
    elif found:
        document, known = found
        updated = _in_place_of(known, entry)
        if _is_outdated(known, updated):
            document.backlog.replace(known, updated)
    else:
        document = documents.for_new_gap()
        document.backlog.append(entry)

    _set_schema(document, entry)
    return True


def _add_passed_over(document: SessionDocument, message: Entry, entry: Entry, delivery: Delivery) -> None:
    entries = document.passed_over
    index = position(entries, message, delivery)
    if index is None:
        entries.append(entry)
    elif _is_outdated(entries[index], entry):
        entries[index] = entry

    document.passed_over = entries
    _set_schema(document, entry)


def _entry_of_rejected(message: Entry, reason: Reason) -> dict[str, Any]:
    entry = {**message, "reason": reason.value}
    if entry["key"]:
        entry.pop("bodyHash", None)
    return entry


def _early_version(state: DeliveryState) -> dict[str, Any]:
    """Return the field for a message that was rejected while it waited for an earlier version, or else no field."""
    cause = state.rejected_for
    return {EARLY_VERSION: cause.early_version} if isinstance(cause, TransientFailure) and cause.early_version else {}


def _set_schema(document: SessionDocument, entry: Entry) -> None:
    if "bodyHash" in entry:
        document.fields[SCHEMA] = _WITH_BODY_HASH


def _in_place_of(known: Entry, entry: Entry) -> Entry:
    """Return `entry` with the traits that it needs to replace `known`.

    An unreadable message must not erase them, or any message with the id could fill the gap. An entry without traits
    gets none, because they may be those of a successor, which matches it too.
    """
    if traits_of(known):
        return {**traits_of(known), **entry}
    return {name: value for name, value in entry.items() if name not in traits_of(entry)}


def _is_outdated(known: Entry, entry: Entry) -> bool:
    """Whether an edit has changed the id or identity, or the message has a new fault that decides what may run."""
    if any(known.get(name) != entry.get(name) for name in ("key", "messageId", LIKELY_KEY)):
        return True
    if entry["reason"] == Reason.BLOCKED:
        return False
    return known["reason"] == Reason.BLOCKED or known.get(EARLY_VERSION) != entry.get(EARLY_VERSION)


def _removal(action: _Action, message: Entry, state: DeliveryState) -> Change:
    original = before_renaming(state.delivery)
    match action:
        case _Action.REMOVE_PASSED:
            return partial(_remove_passed, messages=[message, original] if original else [message])
        case _Action.REMOVE_REPEATS:
            may_have_repeat = state.turn and state.turn.may_have_repeat
            return partial(_remove_repeats, message=message, original=original if may_have_repeat else None)
    return partial(_remove_done, message=message, delivery=state.delivery, copy=action is _Action.REMOVE_COPIED)


async def _remove_passed(documents: SessionDocuments, messages: Sequence[Entry]) -> None:
    for document in documents:
        for message in messages:
            await document.backlog.remove_repeat(message)


async def _remove_repeats(documents: SessionDocuments, message: Entry, original: Entry | None) -> None:
    for document in documents:
        await document.backlog.remove_repeat(message)
    if original:
        await documents.partition_document.backlog.remove_repeat(original)


async def _remove_done(documents: SessionDocuments, message: Entry, delivery: Delivery, *, copy: bool) -> None:
    """Stop waiting for a message that ended as a duplicate (`copy`) or as stale."""
    found = await documents.find(message, delivery)
    if found is None:
        return

    # A duplicate does not fill the gap of a different message that reused its id, or of another one without an id.
    document, entry = found
    has_reused_id = entry["reason"] == Reason.FINGERPRINT_MISMATCH and entry["key"] == message["key"]
    is_anonymous = not entry["messageId"] and entry["key"] != message["key"]
    may_be_another = has_reused_id or (is_anonymous and not _resubmits_failed(entry, delivery))
    if not (copy and may_be_another):
        await documents.remove(document, entry)


def _resubmits_failed(entry: Entry, delivery: Delivery) -> bool:
    """Whether this is an operator's copy of that failed message, whose key the app may have been unable to read."""
    original = before_renaming(delivery)
    return entry["reason"] == Reason.FAILED and original is not None and is_same(entry, original)


def _report_gap[M](config: ConsumerConfig[M], state: DeliveryState, reason: Reason, *, stopped: bool) -> None:
    config.hook(
        LineBroken(
            consumer=config.name,
            delivery=state.delivery,
            key=state.key.digest if state.key else None,
            reason=reason,
            stopped=stopped,
        )
    )
