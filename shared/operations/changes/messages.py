"""Defines the changes that resubmit or discard failed messages, whichever source has them."""

import time
from collections.abc import Sequence
from dataclasses import dataclass, field
from datetime import timedelta
from itertools import batched

from ..errors import Gaps
from ..failed_messages.copies.edits import Edit
from ..failed_messages.grouping import Cause
from ..failed_messages.model import FailedMessage, FailedMessages, Selection
from ..failed_messages.once.poison_messages import PoisonMessages
from ..failed_messages.repair.discard import Discard
from ..failed_messages.repair.repair import Repair
from ..failed_messages.repair.resubmission import Resubmission
from ..failed_messages.repair.results import Disposition, Report, Result, not_reached
from ..failed_messages.repair.selection import MissingNames, find_selected, require_one_partition
from ..status.report import source_for
from .driver import Attempt, Preview, Row

_MAX_LISTED = 1_000
"""The most messages of a list page that one run changes. It keeps the wait for its result to about a minute."""
_NOT_FOUND = "Not found. Another command may have removed it."


@dataclass(frozen=True, slots=True)
class ChangeMessages:
    """Resubmits the selected messages, unless it `discards` them."""

    section: str
    """`dead-letters` or `parked`."""
    selection: Selection
    discards: bool = False
    edit: Edit = field(default_factory=Edit)
    beyond_retention: bool = False
    to: str | None = None
    is_listed: bool = False
    """Whether to read the filters as a list does, and to change no more messages than a preview can show."""

    async def run(self, attempt: Attempt[Result]) -> None:
        selection, confirmed = self.selection, attempt.confirmed
        source = source_for(attempt.services, self.section, selection)
        work = self._work(source, attempt)

        if confirmed:
            # A poison queue is gone through by age only if it was too long for the preview.
            is_whole_queue = isinstance(source, PoisonMessages) and not (selection.names or confirmed.left_out)
            if confirmed.versions and (self.is_listed or is_whole_queue):
                selection = Selection(names=frozenset(confirmed.versions))
        elif isinstance(source, PoisonMessages):
            if not (selection.names or attempt.audit):
                visible = await source.find(Selection(), Gaps())
                attempt.left_out = source.count - len(visible)
        elif self.is_listed:
            await _preview_first_part(work, selection, attempt)
            return

        repair = Repair(work, selection, attempt.gaps, attempt.shown)
        report = _reporter(attempt, await repair.select(), repair.total)
        if confirmed and not selection.names:
            repair.waited = timedelta(seconds=time.time() - confirmed.at)
        try:
            if not await repair.run(report):
                attempt.is_unfinished = True
        except BaseException:
            if attempt.audit and 0 < len(attempt.results) < repair.total:
                attempt.gaps.note(not_reached(repair.total - len(attempt.results)))
            raise

        if confirmed:
            _report_gone(attempt, confirmed, report)

    def _work(self, source: FailedMessages, attempt: Attempt[Result]) -> Discard | Resubmission:
        if self.discards:
            is_named = bool(self.selection.names or self.selection.consumer)
            return Discard(services=attempt.services, source=source, audit=attempt.audit, is_named=is_named)

        return Resubmission(
            services=attempt.services,
            source=source,
            audit=attempt.audit,
            edit=self.edit,
            beyond_retention=self.beyond_retention,
            to=self.to,
            is_by_name=bool(self.selection.names),
            gaps=attempt.gaps,
            risks=attempt.risks,
        )


async def _preview_first_part(work: Discard | Resubmission, selection: Selection, attempt: Attempt[Result]) -> None:
    """Preview the first listed messages that would change, however many are skipped before them."""
    messages = await find_selected(work.services, work.source, selection, attempt.gaps, partial=True)
    if attempt.gaps.errors:
        raise attempt.gaps.errors.pop(0)
    await require_one_partition(work.source, selection, messages)

    report = _reporter(attempt, messages, len(messages))
    for some in batched(messages, _MAX_LISTED):
        await work.run(some, report)
        changing = [index for index, row in enumerate(attempt.rows) if row.changes]
        if len(changing) >= _MAX_LISTED:
            del attempt.rows[changing[_MAX_LISTED - 1] + 1 :]
            break

    attempt.seen = {row.name: attempt.seen[row.name] for row in attempt.rows}
    attempt.left_out = len(messages) - len(attempt.rows)


def _reporter(attempt: Attempt[Result], messages: Sequence[FailedMessage], total: int) -> Report:
    """Select the messages, and return the callback for their results."""
    attempt.select(messages)
    attempt.advance(0, total)
    by_name = {message.name: message for message in messages}

    def report(result: Result) -> None:
        message = by_name.get(result.name)
        row = Row(
            result.name,
            result.outcome.label(dry_run=not attempt.audit),
            result.why or result.detail,
            result.outcome.removes,
            result.diff,
            partitions=result.partitions,
            message_id=message.message_id if message else None,
            remarks=result.remarks if message else (),
            cause=Cause.of(message) if message else None,
        )
        attempt.is_unfinished |= result.outcome is Disposition.UNAVAILABLE
        attempt.report(result, row)
        attempt.advance(len(attempt.results), total)

    return report


def _report_gone(attempt: Attempt[Result], confirmed: Preview, report: Report) -> None:
    """Give each previewed message a result. One that has gone is no mistake in the operator's names."""
    for name in sorted(confirmed.versions.keys() - {result.name for result in attempt.results}):
        report(Result(name, Disposition.UNAVAILABLE, _NOT_FOUND))

    gaps = attempt.gaps
    gaps.errors = [
        error
        for error in gaps.errors
        if not isinstance(error, MissingNames) or set(error.names) - confirmed.versions.keys()
    ]
