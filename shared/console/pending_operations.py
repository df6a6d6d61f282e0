"""Chooses the buttons for an unfinished external call, a blocked session or an unsent outbox message."""

from ..operations.changes import items
from ..operations.changes.items import Operation
from ..operations.pending import Pending
from ..operations.stuck_work import effects

OPERATIONS = {
    "effects/lift": items.LIFT,
    "effects/close": items.CLOSE,
    "sessions/unblock": items.UNBLOCK,
    "outbox/give-up": items.GIVE_UP,
    "outbox/send": items.SEND,
    "outbox/discard": items.DISCARD,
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
