"""Defines the change that repairs blocked sessions."""

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, field, replace

from ..failed_messages.grouping import Cause
from ..risks import Risk
from ..stuck_work.sessions.repair import Repair
from ..stuck_work.sessions.results import Repaired
from .driver import Attempt, Row


@dataclass(frozen=True, slots=True)
class RepairSessions:
    names: Sequence[str]
    without: str | None = None
    """The first awaited message, if it is to be given up."""
    selected: list[str] = field(default_factory=list, init=False)
    """The names of the sessions that the latest run has found."""

    async def run(self, attempt: Attempt[Repaired]) -> None:
        of_earlier_sessions = Counter[Risk]()

        def report(result: Repaired) -> None:
            own = attempt.risks.foreseen - of_earlier_sessions
            of_earlier_sessions.update(own)
            causes = (Cause.of_item(session) for session in repair.found if session.full_name == result.name)
            row = _row(result, dry_run=not attempt.audit)
            attempt.report(result, replace(row, remarks=[risk.text for risk in own], cause=next(causes, None)))

        self.selected.clear()
        repair = Repair(
            services=attempt.services,
            audit=attempt.audit,
            gaps=attempt.gaps,
            without=self.without,
            progress=attempt.advance,
            selected=self.selected,
            risks=attempt.risks,
            shown=attempt.shown,
        )
        await repair.run(self.names, report)
        attempt.select(repair.found)


def _row(result: Repaired, *, dry_run: bool) -> Row:
    detail = result.summary(dry_run=dry_run)
    if result.was_open and not result.problem:
        return Row(result.name, "already open", detail)
    if not result.problem:
        return Row(result.name, "would be repaired" if dry_run else "repaired", detail, next_step=result.next_step)

    outcome = "would stay blocked" if dry_run else "still blocked"
    is_worth_confirming = dry_run and (result.given_up is not None or result.resubmitted > 0)
    if is_worth_confirming:  # The next step applies only after this repair, and its result shows it.
        return Row(result.name, outcome, detail)
    return Row(result.name, outcome, detail, changes=False, next_step=result.next_step)
