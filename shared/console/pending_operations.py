"""Defines the console buttons that act on unfinished external calls, blocked sessions and unsent outbox messages."""

from collections.abc import Mapping
from dataclasses import dataclass, field, replace

from ..operations.audit.trail import Audit
from ..operations.environment.services import Services
from ..operations.errors import InvalidRequest
from ..operations.failed_messages import once_keys, once_release
from ..operations.pending import Change, Pending
from ..operations.stuck_work import effects, outbox, sessions
from ..operations.stuck_work.sessions import steps as session_steps
from ..operations.stuck_work.timers import parse_time


@dataclass(frozen=True, slots=True)
class Operation:
    title: str
    change: Change
    outcome: str
    consequence: str
    states: tuple[str, ...] = ()
    """The states that a call, session or message must be in for the button to appear. If empty, it always appears."""
    destructive: bool = False
    parameters: Mapping[str, object] = field(default_factory=dict)
    """What the audit trail records to tell this change from another with the same action."""


OPERATIONS = {
    "effects/lift": Operation(
        "Lift refusal",
        effects.lift,
        "allowed to run again",
        "The message can run again. Completed calls are not repeated.",
        (effects.UNACCOUNTED,),
    ),
    "effects/close": Operation(
        "Close",
        effects.close,
        "closed",
        "Records that you reversed or completed the calls by hand. Copies of the message are refused, and a timer "
        "skips the occurrence for good.",
        (effects.UNACCOUNTED, effects.UNCOMMITTED),
        destructive=True,
    ),
    "sessions/unblock": Operation(
        "Unblock",
        sessions.unblock,
        "unblocked",
        session_steps.AFTER_UNBLOCKING,
        destructive=True,
    ),
    "outbox/give-up": Operation(
        "Give up",
        outbox.give_up,
        "parked",
        "It is kept, but no longer retried. The messages behind it are sent.",
        (outbox.REFUSED, outbox.FOREIGN),
    ),
    "outbox/send": Operation(
        "Send", outbox.send, "queued for sending", "The relay tries to send it again.", (outbox.PARKED, outbox.FOREIGN)
    ),
    "outbox/discard": Operation(
        "Discard",
        outbox.discard,
        "discarded",
        "It is never sent. The audit trail keeps a copy.",
        (outbox.PARKED,),
        destructive=True,
    ),
}
"""The operation behind each button, keyed by the URL path that the button posts to."""


def offered(section: str, item: Pending) -> dict[str, Operation]:
    """Return the operations that can work for an item."""
    if item.is_retried or effects.unresolved(item):
        return {}
    return {
        path: operation
        for path, operation in OPERATIONS.items()
        if path.startswith(f"{section}/") and (not operation.states or item.state in operation.states)
    }


def is_selectable(section: str, item: Pending) -> bool:
    """Whether a button for several items can work for this one."""
    return "outbox/send" in offered(section, item) if section == "outbox" else not item.is_retried


def operation_for(path: str, form: Mapping[str, str]) -> Operation | None:
    if path == "effects/resolve":
        return _resolution(form)
    if path == "effects/release":
        not_done = _resolution({"effect": form.get("function", ""), "answer": "not-done"})
        return replace(not_done, title="Release", destructive=True)
    return OPERATIONS.get(path)


async def releasable_names(services: Services, form: Mapping[str, str]) -> list[str]:
    """Name the keys that `effects release` selects for the form's function and time."""
    function, time = form.get("function", ""), parse_time(form.get("time", ""))
    keys = once_release.stopped_by(await once_keys.find(services), function, time)
    if not keys:
        raise InvalidRequest(once_release.none_stopped(function))
    return [key.name for key in keys]


def _resolution(form: Mapping[str, str]) -> Operation:
    """Build the operation that records whether an external call happened, from the operator's form."""
    effect, text, correct = form.get("effect", "").strip(), form.get("result", ""), bool(form.get("correct"))
    is_done = form.get("answer") != "not-done"

    async def resolve(services: Services, name: str, audit: Audit | None) -> Pending:
        result = effects.parse_result(text) if is_done else None
        return await effects.resolve(services, name, audit, effect=effect, result=result, correct=correct)

    return Operation(
        f"{'Correct' if correct else 'Resolve'} {effect}",
        resolve,
        "resolved as done" if is_done else "resolved as not done",
        f"When the message runs again, the handler receives this result: {text}"
        if is_done
        else "When the message runs again, the call is made again.",
        parameters={"effect": effect, "done": is_done},
    )
