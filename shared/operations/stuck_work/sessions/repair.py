"""Resubmits a blocked session's dead letters in the order of its backlog, until the session is open.

A dead-letter queue can be locked only from its start, and its order is not the session's once a copy has been rejected
again. So the copies are made from peeked messages, and the dead letters are removed last. The app keeps the order by
itself, so a repair that is interrupted, or that runs twice at once, only sends duplicates.
"""

import asyncio
import math
from collections.abc import Callable, Collection, Sequence
from contextlib import aclosing, suppress
from dataclasses import dataclass, field, replace

from ....app import Declared, Service
from ....idempotency import Clock, Reason, Rejection
from ....idempotency.database.store import read_latest
from ....idempotency.ordering.backlog import AWAITED, Address, entries_of, length_of
from ....idempotency.ordering.missing import Entry, label_of
from ...audit.trail import Audit
from ...commands import Action
from ...environment.renames import caveat_for
from ...environment.services import Services
from ...errors import Gaps, InvalidRequest, ServiceUnavailable
from ...failed_messages.copies.other_readers import note_other_readers
from ...failed_messages.copies.redelivery import redelivery_to
from ...failed_messages.identification import may_be_strict
from ...failed_messages.model import FailedMessage
from ...failed_messages.remedies import next_step
from ...failed_messages.sources.dead_letters import DeadLetters
from ...next_steps import Step
from ...pending import MAX_NAMES
from ...risks import Risk, RiskKind, Risks, kinds_of, refusal_with_options
from ...shown import Shown, require_as_shown
from ...text import counted, first_names
from . import advice, blocked
from .awaited_letters import MissingVersion, lists_of, one_to_send
from .letters import Obstacle, SessionLetters
from .model import BlockedSession
from .names import is_session_name, meanings_of, name_of, names_for
from .results import Repaired, Results

_NAMES_SHOWN = 10
_AHEAD = 100
"""About this many copies are under way. If one is rejected, those behind it are dead-lettered again."""
_MAX_STALL = 60.0
"""The seconds without progress after which the repair of a session stops."""
_MAX_BLOCKED_COPIES = 3
"""The repair stops when this many copies of a message have come back as `Blocked` although it was its turn."""
_FIRST_SEARCH, _LATE_SEARCH = 2.0, 15.0
"""The seconds without progress after which the whole dead-letter queue is read again. The interval then doubles.

The later time applies while the first message has a copy under way, because the app is then probably just slow.
"""
_POLL, _LAST_POLL = 0.5, 0.1
"""The seconds between two rounds. The last rounds are quick, because they must fit between the producer's messages."""
_NOT_CLEARED = (
    "The copies were sent, but some of their dead letters may still be listed. Run the repair again before you discard "
    "any."
)
_SKIPS_A_STRICT_VERSION = (
    "The consumer has strict versions. Unless the version of this message has been applied, its entity's later "
    "versions wait for it after it is given up, and hold up the session. To continue without its change, use "
    "`dead-letters resubmit --body` instead, with a body that keeps the version and that the handler accepts."
)


type Progress = Callable[[int, int], None]
"""A callback that receives the number of messages that are no longer awaited, and the number at the start."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Repair:
    services: Services
    audit: Audit | None
    """Records the changes in the audit trail. None makes this a dry run."""
    gaps: Gaps
    """Receives notes on the copies, and on dead letters that are left or that someone else removed."""
    without: str | None = None
    """The first awaited message, which is to be given up."""
    progress: Progress = lambda *_: None
    selected: list[str] = field(default_factory=list)
    """Receives the names of the sessions. Unlike the id of an awaited message, a name still fits an open session."""
    risks: Risks = field(default_factory=Risks)
    shown: Shown | None = None
    """The sessions as the operator saw them before confirming."""
    found: list[BlockedSession] = field(default_factory=list)
    """Receives the blocked sessions as they were at the start."""

    async def run(self, names: Sequence[str], report: Callable[[Repaired], None]) -> None:
        """Repair the named sessions, one after another. Raises `InvalidRequest` or `ServiceUnavailable`."""
        if len(names) > MAX_NAMES:
            raise InvalidRequest(f"At most {MAX_NAMES:,} sessions can be repaired at once, not {len(names):,}.")
        if self.without is not None and len(names) > 1:
            raise InvalidRequest("A message can be given up in only one session at a time.")
        found = await blocked.by_names(self.services, names, may_be_open=self.without is None)
        for session in found:
            blocked.check_repair(self.services, session)
        # A session can be open because this command was interrupted. Its dead letters must then still be removed.
        are_open = await self._open_sessions(names, found)
        self.selected.extend([*(session.full_name for session in found), *map(name_of, are_open)])
        if self.without is not None and found:
            found = [blocked.waiting_first_for(found, names[0], self.without)]
        require_as_shown(found, self.shown)
        self.found.extend(found)

        total = sum(len(session.entries) for session in found)
        passed = 0
        for consumer, declared in self.services.consumers.items():
            own = [session for session in found if session.owner == consumer]
            opened = [address for address in are_open if address.consumer == consumer]
            if not own and not opened:
                continue

            results = Results(self.services, own, report)
            for address in opened:
                await results.add(address, Repaired(name_of(address), 0, was_open=True))
            source = DeadLetters(self.services)
            async with (
                aclosing(redelivery_to(self.services, declared)) as redelivery,
                aclosing(source.feed(consumer)) as feed,
            ):
                letters = SessionLetters(self.services, source, feed, redelivery, self.audit, self.risks)
                await letters.read()
                try:
                    for session in own:
                        passed += len(session.entries)
                        result = await self._repair(session, letters, passed, total)
                        if not result.problem:
                            opened.append(session.address)
                        await results.add(session.address, result)
                except (InvalidRequest, ServiceUnavailable, asyncio.CancelledError):
                    self._describe_interruption(letters)
                    raise
                finally:
                    is_finished = bool(self.audit) and {session.address for session in own} <= set(opened)
                    self._describe_copies(declared, letters, is_finished=is_finished)
                await self._clear_up(letters, {*opened, *self._whole_partitions(names, own)})

    async def _clear_up(self, letters: SessionLetters, opened: Collection[Address]) -> None:
        try:
            await letters.clear_up(opened, self.gaps)
        except (InvalidRequest, ServiceUnavailable, asyncio.CancelledError):
            self.gaps.note(_NOT_CLEARED)
            raise

    def _whole_partitions(self, names: Sequence[str], repaired: Sequence[BlockedSession]) -> set[Address]:
        """Return the named partitions whose lists are empty. An interrupted repair may have opened more sessions."""
        if self.without is not None:
            return set()
        partitions = {session.address.of_partition for session in repaired} - {session.address for session in repaired}
        return {partition for partition in partitions if not names_for(partition).isdisjoint(names)}

    def _describe_interruption(self, letters: SessionLetters) -> None:
        if not self.audit:
            return
        if letters.sending:
            self.gaps.note(f"These may or may not have been resubmitted: {first_names(letters.sending, _NAMES_SHOWN)}.")
        if letters.sent:
            self.gaps.note(
                f"The repair has resubmitted {counted(len(letters.sent), 'message')}, whose dead letters are still "
                f"listed: {first_names(letters.sent, _NAMES_SHOWN)}. Run it again before you discard any."
            )

    def _describe_copies(self, declared: Declared, letters: SessionLetters, *, is_finished: bool) -> None:
        """Add the notes about the copies that were sent."""
        # A repair that has finished shows that the app reads the queue to which the copies went.
        if not is_finished and any(letter.successor for letter in letters.sent.values()):
            self.gaps.note(caveat_for(self.services, declared.consumer.name))
        if letters.sent:
            note_other_readers(declared, self.gaps)
        letters.versions_note.report(self.gaps)
        for remark in letters.remarks:
            self.gaps.note(remark)

    async def _open_sessions(self, names: Sequence[str], found: Sequence[BlockedSession]) -> list[Address]:
        """Return the sessions whose names fit none of the `found` ones. Any other name is the id of a message."""
        others = set(names).difference(*(names_for(session.address) for session in found))
        return [
            await self._open_session(name) for name in sorted(others) if is_session_name(name, self.services.consumers)
        ]

    async def _open_session(self, name: str) -> Address:
        """Raise `InvalidRequest` unless this names a session that has opened. Such a session keeps its document."""
        owner = max((consumer for consumer in self.services.consumers if name.startswith(f"{consumer}:")), key=len)
        store = self.services.consumers[owner].consumer.store
        for address in meanings_of(owner, name):
            async with self.services.calling(Service.COSMOS):
                with suppress(ValueError, Rejection):  # The store cannot hold such a partition.
                    document = await read_latest(store, address.partition, address.id)
                    if document and not document.body[AWAITED]:
                        return address

        problem = (
            f"No blocked session is named {name}. A name has the partition key value, which can differ from the "
            "session id. See the list."
        )
        raise InvalidRequest(problem, ("sessions", "list"))

    async def _repair(self, session: BlockedSession, letters: SessionLetters, passed: int, total: int) -> Repaired:
        entries = session.entries

        def show(waiting: int) -> None:
            self.progress(passed - min(waiting, len(entries)), total)

        foreseen = list(session.risks)
        if self.without is not None and letters.may_be_strict(session, entries[0]):
            foreseen.append(Risk(RiskKind.MISSING_VERSION, _SKIPS_A_STRICT_VERSION))
        refused = self.risks.refuse(foreseen)
        if refused:
            return Repaired(session.name, 0, len(entries), refusal_with_options(refused), risks=kinds_of(refused))

        if self.without is not None:
            # If its dead letter stayed, `status` would advise resubmitting it after its successors.
            batch = await letters.discard_first(session, self.gaps)
            if self.audit:
                await blocked.give_up(self.services, session, self.audit)
            if batch:
                waiting = len(entries) - 1
                problem = f"{batch.name} still holds the event that is given up." if waiting else ""
                return Repaired(session.name, 0, waiting, problem, advice.removing_event(batch), given_up=self.without)

        awaited = entries if self.without is None else entries[1:]
        repair = _SessionRepair(self.services, session, awaited, letters)
        async with self.services.calling(Service.COSMOS, timeout=None):
            result = await repair.follow(show) if self.audit else await repair.preview()
        return replace(result, given_up=self.without)


def _count_listed(entries: Sequence[Entry]) -> int:
    return sum(not isinstance(entry, MissingVersion) for entry in entries)


class _Stall:
    """Measures how long the repair of a session has made no progress."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._fewest_waiting = math.inf
        self._progress_at = clock.monotonic()
        self._search_after = _FIRST_SEARCH

    def observe(self, waiting: int, *, is_catching_up: bool) -> None:
        """Start again from zero if the session waits for fewer messages than before, or the app is catching up."""
        if waiting < self._fewest_waiting or is_catching_up:
            self._fewest_waiting = waiting
            self._progress_at = self._clock.monotonic()
            self._search_after = _FIRST_SEARCH

    def begin_search(self, *, is_first_missing: bool) -> bool:
        """Return whether to read the whole dead-letter queue now. If so, the next search waits twice as long."""
        seconds = self._seconds()
        is_due = seconds >= self._search_after and (is_first_missing or seconds >= _LATE_SEARCH)
        if is_due:
            self._search_after = 2 * seconds
        return is_due

    def is_too_long(self) -> bool:
        return self._seconds() > _MAX_STALL

    def _seconds(self) -> float:
        return self._clock.monotonic() - self._progress_at


class _SessionRepair:
    def __init__(
        self, services: Services, session: BlockedSession, entries: Sequence[Entry], letters: SessionLetters
    ) -> None:
        """`entries` are the messages that the session waits for at the start, without one that was just given up."""
        self._entries = entries
        self._services = services
        self._session = session
        self._letters = letters
        self._address = session.address
        self._sent_before = len(letters.sent)
        self._first: Entry | None = None
        self._sent_before_its_turn = 0

    async def follow(self, show: Callable[[int], None]) -> Repaired:
        """Send copies while the app processes them. `show` receives the number of awaited messages."""
        session = self._session
        consumer = self._services.consumers[session.owner].consumer
        started = consumer.clock.now()
        stall = _Stall(consumer.clock)
        is_first_missing = False

        while True:
            is_searching = stall.begin_search(is_first_missing=is_first_missing)
            arrived = await self._letters.read(from_start=is_searching)
            awaited = await blocked.current_list(self._services, self._address)
            waiting = length_of(awaited)
            show(waiting)
            if not awaited:
                return self._result()

            # While the app rejects messages that were queued before the start, the copies wait behind them.
            is_catching_up = any(letter.since < started and self._address in lists_of(letter) for letter in arrived)
            stall.observe(waiting, is_catching_up=is_catching_up)

            entries = await entries_of(consumer.store, self._address, awaited, _AHEAD)
            if entries and (stopped := await self._if_copy_would_be_blocked(entries[0], waiting)):
                return stopped

            # No list shows when a missing version has been applied, so one that was sent does not count as first.
            to_send = self._letters.with_missing_versions(session, entries)
            obstacle = await self._letters.send(session, to_send)
            is_first_missing = obstacle is not None and not _count_listed(to_send[: obstacle.index])

            # A message without a dead letter may still be queued, unless the app has since processed an earlier one.
            has_advanced = entries[:1] != self._entries[:1]
            is_stalled = stall.is_too_long()
            is_gone = is_stalled or (is_searching and has_advanced)
            if obstacle and is_first_missing and (obstacle.letter or is_gone):
                return await self._stopped_by(obstacle, waiting)
            if is_stalled:
                has_versions = may_be_strict(self._services.consumers[session.owner])
                problem = f"That number has not fallen for {_MAX_STALL:g} seconds."
                return self._result(waiting, problem, advice.stalled(session.full_name, has_versions=has_versions))

            await consumer.clock.sleep(_LAST_POLL if waiting < _AHEAD else _POLL)

    async def _if_copy_would_be_blocked(self, first: Entry, waiting: int) -> Repaired | None:
        """Return the result if the app would reject a copy of the first message too, however often it is sent."""
        copies = self._letters.copies(self._session, first)
        own_lists = {address for letter in copies for address in lists_of(letter) if address.session_id}
        for address in sorted(own_lists - {self._address}, key=name_of):
            if await blocked.current_list(self._services, address):
                name = name_of(address)
                step = advice.repairing(name, "Repair that session first.")
                return self._result(waiting, f"The first belongs to {name}, which is still blocked.", step)

        if self._is_blocked_in_its_turn(first, copies):
            problem = f"The app keeps blocking {label_of(first)}, although it is the first."
            return self._result(waiting, problem, advice.other_code_runs(self._session.full_name))
        return None

    def _is_blocked_in_its_turn(self, first: Entry, copies: Sequence[FailedMessage]) -> bool:
        """Whether the app has blocked `_MAX_BLOCKED_COPIES` copies of the first awaited message.

        More would not help. They keep the session busy, so the instance that blocks them never lets it go.
        """
        sent = sum(letter.name in self._letters.sent for letter in copies)
        if first != self._first:
            self._first = first
            self._sent_before_its_turn = sent
        if sent - self._sent_before_its_turn < _MAX_BLOCKED_COPIES:
            return False

        newest = one_to_send(copies)
        return newest.reason == Reason.BLOCKED and newest.name not in self._letters.sent

    async def preview(self) -> Repaired:
        """Go through the whole list as if the app processed every copy."""
        entries = self._letters.with_missing_versions(self._session, self._entries)
        for start in range(0, len(entries), _AHEAD):
            obstacle = await self._letters.send(self._session, entries[start : start + _AHEAD])
            if obstacle:
                return await self._stopped_by(obstacle, _count_listed(entries[start + obstacle.index :]))
        return self._result()

    async def _stopped_by(self, obstacle: Obstacle, waiting: int) -> Repaired:
        name, first, letter = self._session.full_name, obstacle.entry, obstacle.letter
        if letter is None:
            step = blocked.not_found(self._services, name, self._address, first)
            return self._result(waiting, f"The first is {label_of(first)}.", step)

        if obstacle.risks:
            problem = f"{letter.name} was skipped. {obstacle.refusal}"
            step = advice.despite(
                name, self._session.first if isinstance(first, MissingVersion) else first, letter, obstacle.risks
            )
            return replace(self._result(waiting, problem, step), risks=kinds_of(obstacle.risks))

        problem = f"{letter.name} was rejected as {letter.reason}. {letter.description}".rstrip()
        if obstacle.refusal:
            problem = f"{letter.name} cannot be resubmitted as it is. {obstacle.refusal}"
        if obstacle.is_unreadable and not isinstance(first, MissingVersion):
            step = advice.unreadable(name, first, letter)
        else:
            step = await self._step_for(letter, obstacle)
        return self._result(waiting, problem, replace(step, caveat=caveat_for(self._services, letter.successor)))

    async def _step_for(self, letter: FailedMessage, obstacle: Obstacle) -> Step:
        name, first = self._session.full_name, obstacle.entry
        own_step = await next_step(self._services, self._letters.source, replace(letter, gap=None))
        if isinstance(first, MissingVersion):
            return advice.for_missing_version(name, letter, own_step, needs_edit=bool(obstacle.refusal))
        step = advice.with_letter(name, first, letter, own_step)

        # Another repair would stop here again. The advice on a missing id or an unknown type says what to change.
        names_change = letter.reason in (Reason.NO_STABLE_KEY, Reason.MALFORMED)
        if obstacle.refusal and step.action is Action.REPAIR and not names_change:
            step = advice.correcting(name, first, letter)
        return advice.with_correction(self._session, first, letter, step)

    def _result(self, waiting: int = 0, problem: str = "", step: Step | None = None) -> Repaired:
        resubmitted = len(self._letters.sent) - self._sent_before
        return Repaired(self._session.name, resubmitted, waiting, problem, step)
