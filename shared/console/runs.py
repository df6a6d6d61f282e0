"""Runs the confirmed actions, and keeps their results, so that any later request can show them."""

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, field
from http import HTTPStatus

from ..operations.audit.earlier_try import FINISHED_EARLIER
from ..operations.audit.trail import Audit
from ..operations.environment.services import Services
from ..operations.errors import Gaps, InvalidRequest, Misconfigured, ServiceUnavailable
from ..operations.failed_messages.grouping import Cause
from ..operations.risks import RiskKind, Risks
from ..operations.shown import CHANGED, Shown
from ..operations.steps import Step
from .previews import Preview
from .rendering import explanation

_MAX_FINISHED = 100
"""The number of finished actions to keep. The oldest is dropped first."""


@dataclass(frozen=True, slots=True)
class Row:
    """One row of the results table: what an action did, or would do, to one message, external call or session."""

    name: str
    outcome: str
    detail: str
    changes: bool = True
    diff: Sequence[str] = ()
    next_step: Step | None = None
    partitions: Sequence[str] = ()
    message_id: str | None = None
    warnings: Sequence[str] = ()
    """The item's risks and open calls. If another appears after the preview, the operator is asked again."""
    cause: Cause | None = None

    @classmethod
    def finished_earlier(cls, name: str, detail: str = "An earlier try has finished it.") -> "Row":
        return cls(name, FINISHED_EARLIER, detail, changes=False)


@dataclass(slots=True)
class Results:
    """What an action has done so far."""

    rows: list[Row] = field(default_factory=list)
    code: int = HTTPStatus.OK
    error: str = ""
    can_retry: bool = False
    """Whether the same action can succeed once the cause of the error is gone."""
    gaps: Gaps = field(default_factory=Gaps)
    progress: tuple[int, int] | None = None
    """The numbers of finished messages and of all messages, if the action reports them."""
    risks: Risks = field(default_factory=Risks)
    shown: Shown | None = None
    """The versions that the preview showed. None during the preview."""
    seen: dict[str, str] = field(default_factory=dict)
    """The versions of the items that the action has read."""
    summary: str = ""
    """Replaces the count of the rows, if a row can stand for several items."""
    outdated: str = ""
    """Why the confirmation has changed nothing, and needs a new preview."""

    @classmethod
    def before(cls, preview: Preview) -> "Results":
        """Return the results with which an action starts: its accepted risks, and what earlier tries have done."""
        rows = list(map(Row.finished_earlier, preview.finished))
        return cls(rows, risks=Risks(frozenset(map(RiskKind, preview.accepted))))

    def difference_from(self, preview: Preview) -> str:
        """Say what this dry run has found that the preview did not show. An item that has gone makes no difference."""
        if any(preview.shown.get(place, version) != version for place, version in self.seen.items()):
            return f"An item {CHANGED}"

        for row in self.rows:
            if row.name not in preview.changes:
                if row.changes:
                    return f"{row.name} would now be changed too."
            elif not set(row.warnings) <= set(preview.changes[row.name]):
                return f"{row.name} has a new risk or warning."
        return ""


@dataclass(frozen=True, slots=True)
class Plan:
    title: str
    section: str
    run: Callable[[Audit | None, Results], Awaitable[None]]
    """Performs the action and adds to the results. If the `Audit` is None, it is a dry run."""
    destructive: bool
    filters: Mapping[str, str] = field(default_factory=dict)
    """The filters of the list page that the operator returns to afterwards."""
    shows_progress: bool = False
    """Whether the action can take minutes, so that a page shows its progress instead of waiting for its result."""
    choices: Mapping[str, str] = field(default_factory=dict)
    """What the operator has entered on the page before, by its label."""

    async def perform(self, services: Services, preview: Preview, why: str | None, results: Results) -> None:
        """Without `why`, it is a dry run. After a failure, `results` has the error and the rows up to that point.

        A change begins with another dry run, and goes ahead only if the preview is still true.
        """
        has_begun = False
        try:
            if why == "":
                raise InvalidRequest("Enter a reason for the audit trail.")
            audit = await Audit.begin(services, why, dry_run=why is None)
            if audit:
                audit.accepted = results.risks.accepted
                audit.warn = results.gaps.warn

            has_begun = True
            if audit:
                present = Results.before(preview)
                await self.run(None, present)
                results.outdated = present.difference_from(preview)
            if not results.outdated:
                await self.run(audit, results)
        except (InvalidRequest, ServiceUnavailable) as failure:
            results.code, results.error = explanation(failure)
            results.can_retry = not has_begun or isinstance(failure, ServiceUnavailable | Misconfigured)


@dataclass(frozen=True, slots=True)
class Run:
    """A confirmed action. It does not depend on the request that started it."""

    preview: Preview
    why: str
    plan: Plan
    results: Results
    task: asyncio.Task[None]


class Runs:
    """The running and the latest finished actions of this process, by the ids of their previews."""

    def __init__(self, services: Services) -> None:
        self._services = services
        self._kept: dict[str, Run] = {}

    def get(self, id: str) -> Run | None:
        return self._kept.get(id)

    def start(self, id: str, preview: Preview, why: str, plan: Plan, results: Results) -> Run:
        finished = [each for each, run in self._kept.items() if run.task.done()]
        for old in finished[:-_MAX_FINISHED]:
            del self._kept[old]
        task = asyncio.create_task(plan.perform(self._services, preview, why, results))
        self._kept[id] = Run(preview, why, plan, results, task)
        return self._kept[id]

    async def stop(self) -> None:
        """Interrupt the running actions, as Ctrl-C interrupts a command."""
        tasks = [run.task for run in self._kept.values()]
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
