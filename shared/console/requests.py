"""Parses the form of an action into the change that it asks for. No other module decides by a form's fields."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, Literal

from aiohttp import web

from ..operations.changes.driver import Attempt, Change
from ..operations.changes.items import ChangeItems, Release, resolving
from ..operations.changes.messages import ChangeMessages
from ..operations.changes.outbox import SendAll
from ..operations.changes.sessions import RepairSessions
from ..operations.changes.timers import ChangeTimer
from ..operations.environment.services import Services
from ..operations.errors import InvalidRequest
from ..operations.failed_messages.model import Selection
from ..operations.stuck_work.effects import parse_result
from ..operations.stuck_work.timers import parse_time
from .forms import choices_of, edit_of, filters_of, selection_of
from .pending_operations import OPERATIONS

NOTHING_SELECTED = "Nothing is selected. Go back and select at least one item."

type _Entry = Literal["editor", "until", "time", "result"]


@dataclass(frozen=True, slots=True)
class Request:
    change: Change[Any]
    title: str
    is_irreversible: bool = False
    shows_progress: bool = False
    """Whether the change can take minutes, so that a page shows its progress instead of waiting for its result."""
    is_correctable: bool = False
    """Whether the audit trail offers to correct the change afterwards."""
    filters: Mapping[str, str] = field(default_factory=dict)
    """The filters of the list page that the operator returns to afterwards."""
    choices: Mapping[str, str] = field(default_factory=dict)
    """What the operator has entered on the page before, by its label."""
    entry: _Entry | None = None
    """The form in which the operator can correct what they have typed."""


@dataclass(frozen=True, slots=True)
class _Invalid:
    """Stands for a change whose form has an invalid value, so that its page can offer the form again."""

    error: InvalidRequest

    async def run(self, attempt: Attempt[None]) -> None:  # noqa: ARG002
        raise self.error


def request_of(services: Services, section: str, verb: str, form: Mapping[str, str], names: Sequence[str]) -> Request:
    """`names` are the values of the field `name`. Raises `InvalidRequest` if the form selects nothing."""
    if "listed" in form:
        names = ()
    elif not names:
        raise InvalidRequest(NOTHING_SELECTED)

    try:
        request = _parsed(services, section, verb, form, names)
    except InvalidRequest as error:
        request = Request(_Invalid(error), verb.capitalize())
    return replace(request, entry=_entry_of(section, form, names))


def _parsed(services: Services, section: str, verb: str, form: Mapping[str, str], names: Sequence[str]) -> Request:
    match section, verb:
        case "dead-letters" | "parked", _:
            return _for_messages(section, verb, form, names)
        case "timers", "skip" | "retry":
            partition, until, time = (form.get(name) or None for name in ("partition", "until", "time"))
            timer = ChangeTimer.of(verb, form.get("name", ""), partition, until if verb == "skip" else None, time)
            return Request(timer, verb.capitalize(), is_irreversible=verb == "skip")
        case "sessions", "repair":
            without = form.get("without")
            title = "Repair" if without is None else f"Repair without {without}"
            return Request(RepairSessions(names, without), title, without is not None, shows_progress=True)
        case "outbox", "send" if not names:
            return Request(SendAll(form.get("consumer", "")), "Send", shows_progress=True)
        case "effects", "release":
            release = Release(form.get("function", ""), parse_time(form.get("time", "")))
            return Request(release, "Release", is_irreversible=True)
        case "effects", "resolve":
            result = None if form.get("answer") == "not-done" else parse_result(form.get("result", ""))
            operation = resolving(services, form.get("effect", "").strip(), result, correct=bool(form.get("correct")))
            return Request(ChangeItems(operation, names), operation.title, is_correctable=True)

    if f"{section}/{verb}" not in OPERATIONS:
        raise web.HTTPNotFound
    operation = OPERATIONS[f"{section}/{verb}"]
    return Request(ChangeItems(operation, names), operation.title, operation.destructive)


def _for_messages(section: str, verb: str, form: Mapping[str, str], names: Sequence[str]) -> Request:
    filters = filters_of(form)
    selection = Selection(names=frozenset(names)) if names else replace(selection_of(filters), settled=False)
    change = ChangeMessages(section, selection, discards=verb == "discard", is_listed=not names)
    if not change.discards:
        change = replace(change, edit=edit_of(form), beyond_retention="beyond" in form, to=form.get("to") or None)

    is_irreversible = change.discards or change.beyond_retention or change.edit.new_id is not None
    choices = choices_of(form, with_filters=change.is_listed, with_edits=not change.discards)
    return Request(change, verb.capitalize(), is_irreversible, filters=filters, choices=choices)


def _entry_of(section: str, form: Mapping[str, str], names: Sequence[str]) -> _Entry | None:
    if section == "timers":
        return "until" if "until" in form else "time" if "time" in form else None
    if form.get("answer") == "done" and len(names) == 1:
        return "result"
    return "editor" if "editor" in form else None
