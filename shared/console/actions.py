"""Actions: each is shown first, by a dry run, and done only by a second form that says why."""

import secrets
from collections import Counter
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from functools import partial

from aiohttp import web

from ..operations import effects, outbox, sessions, status
from ..operations.audit import Audit
from ..operations.edits import Edit
from ..operations.errors import InvalidRequest
from ..operations.failed_messages import Selection
from ..operations.pending import Change
from ..operations.resubmission import Resubmission, Result
from ..operations.services import Services
from .forms import edited_body, selection
from .rendering import Renderer

_AT_ONCE = 1_000
"""Letters in one action: they take some seconds, and no page shows how far it is."""
_REMEMBERED = 100
"""Previews that nobody has confirmed yet."""
_TOLD = 100
"""Lines on a page; the counts tell of all."""


@dataclass(frozen=True, slots=True)
class Line:
    """What becomes of one letter, or of something else that waits."""

    name: str
    """What commands call it."""
    what: str
    """What is done, or would be."""
    why: str
    """Why that."""
    changes: bool = True
    """Whether anything is done to it."""


@dataclass(frozen=True, slots=True)
class Plan:
    """An action that was shown."""

    title: str
    """What it does."""
    back: str
    """The list that it began from."""
    run: Callable[[Audit | None], Awaitable[Sequence[Line]]]
    """Does it; without an audit, only says what would happen."""


class Actions:
    """All that changes something."""

    def __init__(self, services: Services, renderer: Renderer) -> None:
        self._services = services
        self._renderer = renderer
        self._plans: dict[str, Plan] = {}

    def routes(self) -> list[web.RouteDef]:
        """Where they are."""
        return [
            web.post("/{pile:dead-letters|parked}/resubmit", self._resubmit),
            web.post(
                "/{command:effects|outbox|sessions|claims|lines}/{way:resolve|send|give-up|unblock}", self._settle
            ),
            web.post("/do", self._do),
        ]

    async def _resubmit(self, request: web.Request) -> web.Response:
        form, command = await request.post(), request.match_info["pile"]
        names = frozenset(map(str, form.getall("name", [])))
        if not names and "listed" not in form:
            raise InvalidRequest("Nothing was chosen.")
        selected = selection(form, frozenset() if "listed" in form else names)
        found = await status.SOURCES[command](self._services).find(selected)
        edit = Edit(body=edited_body(form), new_id=str(form.get("new_id", "")).strip() or None)
        if not found:
            raise InvalidRequest("It is not there (any more).")
        work = partial(
            self._sent_again, command, frozenset(each.name for each in found[:_AT_ONCE]), edit, "beyond" in form
        )
        title = f"Send again: the first {_AT_ONCE:,} of {len(found):,}" if len(found) > _AT_ONCE else "Send again"
        return await self._preview(request, Plan(title, f"/{command}", work))

    async def _sent_again(
        self, command: str, names: frozenset[str], edit: Edit, beyond: bool, audit: Audit | None
    ) -> Sequence[Line]:
        """The letters are looked for anew: somebody may have been faster."""
        source, results = status.SOURCES[command](self._services), list[Result]()
        work = Resubmission(services=self._services, source=source, audit=audit, edit=edit, beyond_retention=beyond)
        await work.run(await source.find(Selection(names=names)), results.append)
        told = [
            Line(each.name, each.outcome.label(dry_run=not audit), each.detail, each.outcome.removes)
            for each in results
        ]
        gone = sorted(names - {line.name for line in told})
        return [*told, *(Line(name, "unavailable", "Not found.", False) for name in gone)]

    async def _settle(self, request: web.Request) -> web.Response:
        form, way = await request.post(), request.match_info["way"]
        effect, answer = str(form.get("effect", "")), str(form.get("result", ""))
        change: Change
        if way == "resolve":
            result = None if form.get("answer") == "not-done" else effects.parse_result(answer)
            change = partial(effects.resolve, effect=effect, result=result)
            about = f"resolve as done, with the result {answer}" if result else "resolve as not done"
        else:
            change, about = {"send": outbox.send, "give-up": outbox.give_up, "unblock": sessions.unblock}[way], way
        work = partial(self._settled, change, str(form.get("name", "")), about)
        title = f"{way} {effect}".strip().capitalize()
        return await self._preview(request, Plan(title, f"/{request.match_info['command']}", work))

    async def _settled(self, change: Change, name: str, about: str, audit: Audit | None) -> Sequence[Line]:
        item = await change(self._services, name, audit)
        return [Line(name, about, f"Message {item.message_id} of {item.owner}: {item.description}")]

    async def _preview(self, request: web.Request, plan: Plan) -> web.Response:
        lines = await plan.run(None)
        number = None
        if any(line.changes for line in lines):
            number = secrets.token_urlsafe(16)
            self._plans[number] = plan
            if len(self._plans) > _REMEMBERED:
                del self._plans[next(iter(self._plans))]
        return self._said(request, plan, lines, number)

    async def _do(self, request: web.Request) -> web.Response:
        form = await request.post()
        number, why = str(form.get("plan", "")), str(form.get("why", "")).strip()
        if not why:
            raise InvalidRequest("Say why, for those who ask later.")
        if not (plan := self._plans.pop(number, None)):  # a second click
            raise InvalidRequest("This was done already, or was never shown. Look at the list.")
        return self._said(request, plan, await plan.run(await Audit.begin(self._services, why)), None, done=True)

    def _said(
        self, request: web.Request, plan: Plan, lines: Sequence[Line], number: str | None, *, done: bool = False
    ) -> web.Response:
        counts = Counter(line.what for line in lines)
        values = {"plan": plan, "lines": lines[:_TOLD], "counts": counts, "number": number, "done": done}
        return self._renderer.page(request, "action.html", values)
