"""Serves the page with each timer's progress, and defines the actions of its buttons."""

from collections.abc import Mapping

from aiohttp import web

from ..operations.audit.trail import Audit
from ..operations.environment.services import Services
from ..operations.risks import refusal_of
from ..operations.shown import versions_of
from ..operations.stuck_work import timers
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
        filters = {name: request.query.get(name, "") for name in _FILTERS}
        everything = await timers.read_all(self._services)
        found = {name: progress for name, progress in everything.items() if filters["consumer"] in ("", name)}

        steps = [
            (progress.name, step)
            for progress in filter(None, found.values())
            for step in progress.problems()
            if filters["reason"] in ("", step.state) and filters["partition"] in ("", step.partition)
        ]
        declarations = self._services.runtime.declarations.consumers
        values = {
            "filters": filters,
            "timers": found,
            "partitioned": {name for name in found if declarations[name].options.for_each is not None},
            "page": Page.of(sorted(steps, key=lambda row: row[1].due), request),
            "condition_of": timers.condition_of,
            "needs_attention": timers.needs_attention,
            "next_try": timers.next_try,
            "time_text": timers.time_text,
        }
        return self._render(request, "timers.html", values)


def timer_plan(services: Services, action: str, form: Mapping[str, str]) -> Plan:
    """Return the plan for `timers skip` or `timers retry`. Raises `InvalidRequest` for an invalid time."""
    if action not in ("skip", "retry"):
        raise web.HTTPNotFound
    until = timers.parse_time(form.get("until", "")) if action == "skip" else None
    request = timers.Request(form.get("name", ""), form.get("partition") or None, until)
    done = "given up" if until else "queued to run"

    async def run(audit: Audit | None, results: Results) -> None:
        change = await timers.change(services, request, audit, results.risks, results.shown)
        results.seen |= versions_of([change])
        if change.refused:
            results.rows.append(Row(change.name, "not changed", refusal_of(change.refused), changes=False))
        else:
            results.rows.append(Row(change.name, done if audit else f"would be {done}", change.description))

    return Plan(action.capitalize(), "timers", run, destructive=bool(until))
