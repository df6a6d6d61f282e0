"""Runs the confirmed actions, and keeps their results, so that any later request can show them."""

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, field
from http import HTTPStatus

from ..operations.audit.trail import Audit
from ..operations.errors import Gaps, InvalidRequest, ServiceUnavailable
from ..operations.risks import Risks
from ..operations.shown import Shown
from ..operations.steps import Step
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


@dataclass(slots=True)
class Results:
    """What an action has done so far."""

    rows: list[Row] = field(default_factory=list)
    code: int = HTTPStatus.OK
    error: str = ""
    gaps: Gaps = field(default_factory=Gaps)
    progress: tuple[int, int] | None = None
    """The numbers of finished messages and of all messages, if the action reports them."""
    risks: Risks = field(default_factory=Risks)
    shown: Shown | None = None
    """The versions that the preview showed. None during the preview."""
    seen: dict[str, str] = field(default_factory=dict)
    """The versions of the items that the action has read."""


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

    async def perform(self, audit: Audit | None, results: Results) -> None:
        """If the action fails partway, `results` has the error and the rows up to that point."""
        if audit:
            audit.accepted = results.risks.accepted
            audit.warn = results.gaps.warn
        try:
            await self.run(audit, results)
        except (InvalidRequest, ServiceUnavailable) as failure:
            results.code, results.error = explanation(failure)


@dataclass(frozen=True, slots=True)
class Run:
    """A confirmed action. It does not depend on the request that started it."""

    plan: Plan
    results: Results
    task: asyncio.Task[None]


class Runs:
    """The running and the latest finished actions of this process, by the ids of their previews."""

    def __init__(self) -> None:
        self._kept: dict[str, Run] = {}

    def get(self, id: str) -> Run | None:
        return self._kept.get(id)

    def start(self, id: str, plan: Plan, audit: Audit | None, results: Results) -> Run:
        finished = [each for each, run in self._kept.items() if run.task.done()]
        for old in finished[:-_MAX_FINISHED]:
            del self._kept[old]
        self._kept[id] = Run(plan, results, asyncio.create_task(plan.perform(audit, results)))
        return self._kept[id]

    async def stop(self) -> None:
        """Interrupt the running actions, as Ctrl-C interrupts a command."""
        tasks = [run.task for run in self._kept.values()]
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
