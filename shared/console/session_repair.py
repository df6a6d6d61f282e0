"""Defines the console's action for `sessions repair`."""

from collections import Counter
from collections.abc import Sequence
from dataclasses import replace

from ..operations.audit.trail import Audit
from ..operations.environment.services import Services
from ..operations.failed_messages.grouping import Cause
from ..operations.risks import Risk
from ..operations.shown import versions_of
from ..operations.stuck_work.sessions.repair import Repair
from ..operations.stuck_work.sessions.results import Repaired
from .runs import Plan, Results, Row


def repair_plan(services: Services, names: Sequence[str], without: str | None) -> Plan:
    """`without` is the first awaited message, if it is to be given up."""

    async def run(audit: Audit | None, results: Results) -> None:
        of_earlier_sessions = Counter[Risk]()

        def show(finished: int, total: int) -> None:
            results.progress = finished, total

        def report(result: Repaired) -> None:
            own = results.risks.foreseen - of_earlier_sessions
            of_earlier_sessions.update(own)
            results.rows.append(replace(_row(result, dry_run=audit is None), warnings=[risk.text for risk in own]))

        repair = Repair(
            services=services,
            audit=audit,
            gaps=results.gaps,
            without=without,
            progress=show,
            risks=results.risks,
            shown=results.shown,
        )
        await repair.run(names, report)
        results.seen |= versions_of(repair.found)

        causes = {session.full_name: Cause.of_item(session) for session in repair.found}
        results.rows = [replace(row, cause=causes.get(row.name)) for row in results.rows]

    title = "Repair" if without is None else f"Repair without {without}"
    return Plan(title, "sessions", run, destructive=without is not None, shows_progress=True)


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
