"""Serves the page with each timer's progress, and defines the actions of its buttons."""

from collections.abc import Mapping
from datetime import datetime
from functools import partial

from aiohttp import web

from ..operations.audit.trail import Audit
from ..operations.environment.services import Services
from ..operations.failed_messages.grouping import Cause
from ..operations.risks import refusal_of
from ..operations.shown import CHANGED, versions_of
from ..operations.stuck_work import timers
from ..operations.stuck_work.timer_changes import OutdatedPreview, change
from ..operations.stuck_work.timer_plans import Item, Request, TimerChange
from .pages import Page
from .rendering import Renderer
from .runs import Plan, Results, Row

_FILTERS = ("consumer", "reason", "partition")


class TimerPage:
    def __init__(self, services: Services, renderer: Renderer) -> None:
        self._services = services
        self._render = renderer.page

    def routes(self) -> list[web.RouteDef]:
        return [web.get("/timers", self._timers)]

    async def _timers(self, request: web.Request) -> web.Response:
        services = self._services
        filters = {name: request.query.get(name, "") for name in _FILTERS}
        everything = await timers.read_all(services)
        found = {name: progress for name, progress in everything.items() if filters["consumer"] in ("", name)}
        recorded = [progress for progress in found.values() if progress]

        steps = [
            (progress.name, step)
            for progress in recorded
            for step in progress.problems()
            if filters["reason"] in ("", step.state) and filters["partition"].strip() in step.partition
        ]
        declarations = services.runtime.declarations.consumers
        values = {
            "filters": filters,
            "timers": found,
            "partitioned": {name for name in found if declarations[name].options.for_each is not None},
            "page": Page.of(sorted(steps, key=lambda row: row[1].due), request),
            "behind": {each.name: timers.waiting_behind(services, each, each.problems()) for each in recorded},
            "behind_text": timers.behind_text,
            "cause_text": timers.cause_text,
            "condition_of": timers.condition_of,
            "is_too_slow": timers.is_too_slow,
            "left_out_text": partial(timers.left_out_text, services),
            "needs_attention": timers.needs_attention,
            "next_try": timers.next_try,
            "time_text": timers.time_text,
            "to_catch_up": timers.TO_CATCH_UP,
            "to_include": timers.TO_INCLUDE,
        }
        return self._render(request, "timers.html", values)


def timer_plan(services: Services, action: str, form: Mapping[str, str]) -> Plan:
    """Return the plan for `timers skip` or `timers retry`."""
    if action not in ("skip", "retry"):
        raise web.HTTPNotFound

    def time_in(field: str) -> datetime | None:
        return timers.parse_time(form[field]) if form.get(field) else None

    async def run(audit: Audit | None, results: Results) -> None:
        until = time_in("until") if action == "skip" else None
        request = Request(action, form.get("name", ""), form.get("partition") or None, until, time_in("time"))
        try:
            changed = await change(services, request, audit, results.risks, results.shown)
        except OutdatedPreview:
            results.outdated = f"{request.name} {CHANGED}"
            return

        _report(changed, results, is_preview=not audit)

    return Plan(action.capitalize(), "timers", run, destructive=action == "skip")


def _report(changed: TimerChange, results: Results, *, is_preview: bool) -> None:
    outcome = f"would be {changed.request.outcome}" if is_preview else changed.request.outcome
    results.seen |= versions_of([changed])
    results.summary = f"{outcome.capitalize()}: {changed.description}"
    if changed.refused:
        outcome = "not changed"
        results.summary = f"Not changed: {changed.description} {refusal_of(changed.refused)}"

    row = partial(Row, outcome=outcome, changes=not changed.refused, warnings=[risk.text for risk in changed.risks])
    for item in changed.items:
        results.rows.append(row(item.name, detail=item.detail, partitions=item.partitions, cause=_cause_of(item)))
    if changed.effect.released:
        results.rows.append(row(changed.name, detail=changed.release))


def _cause_of(item: Item) -> Cause | None:
    step = item.step
    return Cause.of_text(timers.cause_text(step), (step.message_id, step.partition)) if step and step.cause else None
