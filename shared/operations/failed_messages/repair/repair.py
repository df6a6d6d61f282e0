"""Resubmits or discards what an operator has selected, whichever source has the messages."""

from collections.abc import Collection, Sequence
from contextlib import AbstractAsyncContextManager, nullcontext
from dataclasses import dataclass, field
from datetime import timedelta

from ...audit.earlier_try import note_on
from ...errors import Gaps, InvalidRequest
from ...shown import Shown
from ..model import FailedMessage, Selection
from ..once.poison_messages import PoisonMessages
from .batches import Process
from .discard import Discard
from .poison_repair import PoisonRepair
from .resubmission import Resubmission
from .results import Report, Result
from .selection import MissingNames, find_selected, require_one_partition


@dataclass(slots=True)
class Repair:
    """One run of `resubmit` or `discard`. Call `select`, and then `run`.

    Both raise `InvalidRequest` or `ServiceUnavailable`.
    """

    work: Resubmission | Discard
    selection: Selection
    gaps: Gaps
    """Receives the notes on the selection, and a `MissingNames` error for the names that have no result."""
    shown: Shown | None = None
    """What the operator has confirmed. No other message is changed."""
    waited: timedelta = timedelta()
    """How long ago that was shown. A poison queue shows only its first messages, so there the time decides."""
    total: int = field(default=0, init=False)
    """How many results to expect, after `select`."""
    _messages: Sequence[FailedMessage] = field(default=(), init=False)
    _finished: Sequence[Result] = field(default=(), init=False)

    async def select(self) -> Sequence[FailedMessage]:
        """Return the selected messages, as far as they can be seen without a change."""
        source = self.work.source
        if isinstance(source, PoisonMessages):
            visible = await source.find(self.selection, Gaps())
            self.total = len(self.selection.names) or source.count
            return visible

        found = await find_selected(self.work.services, source, self.selection, self.gaps)
        self._finished = await self._explain_missing()
        self._messages = [message for message in found if self.shown is None or message.place in self.shown]
        await require_one_partition(source, self.selection, self._messages)

        self.total = len(self._finished) + len(self._messages)
        return self._messages

    async def run(self, report: Report) -> bool:
        """Report each message's result. Return False if another command has kept messages hidden."""
        work = self.work
        if isinstance(work.source, PoisonMessages):
            return await self._go_through(work.source, report)

        for result in self._finished:
            report(result)
        if self._messages or not (self.gaps.errors or self._finished):
            await work.run(self._messages, report)
        return True

    async def _go_through(self, source: PoisonMessages, report: Report) -> bool:
        work = self.work
        if isinstance(work, Discard):
            processing: AbstractAsyncContextManager[Process] = nullcontext(work.process)
        elif work.to:
            raise InvalidRequest("The messages of a poison queue can only go back to their own queue. Omit --to.")
        elif work.edit.body is not None and len(self.selection.names) != 1:
            raise InvalidRequest("A new body applies to one message. Select it by its name.")
        else:
            processing = work.processing(work.planner(source.queue.source))

        async with processing as process:
            repair = PoisonRepair(source, self.selection, process, work.audit, self.gaps, self.waited)
            return await repair.run(work.earlier_try, report)

    async def _explain_missing(self) -> list[Result]:
        """Account for the messages that were not found because an earlier try has removed them.

        A named one gets a result in place of its error in `gaps`. Those that a filter no longer selects get a note.
        """
        work = self.work
        gaps = self.gaps
        if work.audit and not self.selection.names:
            tried = await work.earlier_try.tried(work.audit.why)
            if gone := await self._gone(list(filter(work.source.is_name, tried))):
                gaps.note(note_on(gone))

        missing = {name for error in gaps.errors if isinstance(error, MissingNames) for name in error.names}
        finished = await work.earlier_try.finished(sorted(filter(work.source.is_name, missing)))
        gone = await self._gone(finished)

        gaps.errors = [error for error in gaps.errors if not isinstance(error, MissingNames)]
        if unexplained := missing.difference(gone):
            gaps.errors.append(MissingNames(unexplained))
        return [Result.finished_earlier(name, finished[name]) for name in gone]

    async def _gone(self, names: Collection[str]) -> list[str]:
        """A message is still listed if its removal was lost, or if it has failed again under the same name."""
        if not names:
            return []

        unreadable = Gaps()
        found = await self.work.source.find(Selection(names=frozenset(names)), unreadable)
        listed = {message.name for message in found}
        return [] if unreadable.errors else [name for name in names if name not in listed]
