"""Renders the command of a next step as a button, a small form or a link."""

from collections.abc import Collection, Sequence
from dataclasses import dataclass
from typing import assert_never

from ..operations.commands import Action, Command, NamedProperty, Part, Placeholder

type Fields = Sequence[tuple[str, str]]


@dataclass(frozen=True, slots=True)
class Control:
    label: str
    path: str
    fields: Fields = ()
    is_link: bool = False
    """A link opens the page on which to take the step. A button previews the step itself."""
    entry: tuple[str, str] | None = None
    """The label and the name of a field whose value only the operator knows."""


def control_of(command: Command) -> Control | None:
    """Return None if the command works only in a terminal."""
    match command.action:
        case Action.DOCTOR | Action.CHECK_TOPOLOGY:
            return None
        case Action.RELEASE:
            fields = _given(function=command.names[0], time=command.operand, listed="yes")
            return Control("Release…", "effects/release", fields)
        case Action.STATUS:
            return _link("Open the overview", "")
        case Action.EXPLAIN:
            return _link("Open the history", "history", id=command.names[0])
        case Action.LIST_DOCUMENTS:
            place = dict(zip(("container", "partition"), command.names, strict=False))
            return _link("Open the documents", "documents", **place)
        case Action.LIST_MESSAGES | Action.LIST_CALLS | Action.LIST_SESSIONS | Action.LIST_OUTBOX | Action.LIST_TIMERS:
            return _list_link(command.section, **_filters(command))
        case Action.SHOW_MESSAGE:
            return _message_link(command, has_body=command.shows_body or command.saves_body)
        case Action.SHOW_OUTBOX:
            name = command.names[0]
            return _link("Open the message", "outbox", name=name, body=name if command.shows_body else "")
        case Action.RESUBMIT:
            return _resubmitting(command)
        case Action.RESOLVE:
            return _resolving(command)
        case Action.REPAIR:
            label = "Repair without the first message" if command.without else "Repair"
            return _button(label, command, without=command.without)
        case Action.RETRY | Action.SKIP:
            return _for_timer(command)
        case Action.LIFT:
            return _button("Lift refusal", command)
        case Action.GIVE_UP:
            return _button("Give up", command)
        case Action.DISCARD_MESSAGE | Action.DISCARD_OUTBOX | Action.CLOSE | Action.UNBLOCK | Action.SEND:
            return _button(command.action.verb.capitalize(), command)
        case _:
            assert_never(command.action)


def control_beside(command: Command, own_paths: Collection[str], own_name: str) -> Control | None:
    """Return the control, unless the card of the item `own_name` has the same one. Its forms lead to `own_paths`."""
    control = control_of(command)
    is_own = control and control.path in own_paths and command.names in ((), (own_name,))
    return None if is_own else control


def _resubmitting(command: Command) -> Control:
    needs_successor = command.to is Placeholder.CONSUMER
    choices = {"beyond": _checked(command.beyond_retention), "to": "" if needs_successor else command.to}

    if command.edits or needs_successor:
        properties = "\n".join(f"{edit.name}=" for edit in command.edits if isinstance(edit, NamedProperty))
        return _message_link(command, has_body=Part.BODY in command.edits, properties=properties, **choices)

    label = "Resubmit beyond retention" if command.beyond_retention else "Resubmit"
    return _button(label, command, **_filters(command), **choices)


def _resolving(command: Command) -> Control:
    if len(command.names) > 1:  # A button would leave the operator no choice of calls.
        return _list_link(command.source if command.corrects else command.section)

    label = f"{'Correct to' if command.corrects else 'Resolve as'} {'done' if command.is_done else 'not done'}"
    return _button(
        label,
        command,
        ("Result (JSON)", "result") if command.is_done else None,
        effect=command.operand,
        answer="done" if command.is_done else "not-done",
        correct=_checked(command.corrects),
    )


def _for_timer(command: Command) -> Control:
    label = command.action.verb.capitalize()
    if command.until is Placeholder.TIME:
        return _button(label, command, ("Give up the times until (UTC)", "until"), partition=command.partition)
    return _button(label, command, time=command.time, until=command.until, partition=command.partition)


def _button(label: str, command: Command, entry: tuple[str, str] | None = None, /, **options: str) -> Control:
    fields = _given(**options, listed=_checked(not command.names))
    fields += [("name", name) for name in command.names]
    fields += [("accept", kind.value) for kind in command.accepted]

    if command.accepted:
        label += ", accepting the risk"
    return Control(f"{label}…", f"{command.section}/{command.action.verb}", fields, entry=entry)


def _message_link(command: Command, *, has_body: bool, **draft: str) -> Control:
    return _link("Open the message", f"{command.source}/one", name=command.names[0], body=_checked(has_body), **draft)


def _list_link(section: str, **filters: str) -> Control:
    return _link(f"Open the {section.replace('-', ' ').capitalize()} page", section, **filters)


def _link(label: str, path: str, /, **query: str) -> Control:
    return Control(label, path, _given(**query), is_link=True)


def _filters(command: Command) -> dict[str, str]:
    filters = command.filters
    return {"consumer": filters.consumer, "reason": filters.reason, "text": filters.cause}


def _given(**fields: str) -> list[tuple[str, str]]:
    return [(name, value) for name, value in fields.items() if value]


def _checked(is_set: bool) -> str:
    return "yes" if is_set else ""
