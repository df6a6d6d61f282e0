"""Offers one command that frees the keys that crashes have stopped for a function, and selects those keys.

A crashed call's key is stopped only when its message returns, which can take ten minutes. So the list grows while the
operator asks the provider about it. The command therefore has the time of its list, and leaves later keys stopped.
"""

from collections.abc import Sequence
from dataclasses import replace
from datetime import UTC, datetime
from operator import attrgetter

from ....idempotency import Claims
from ....idempotency.diagnostics.description import Code, code_of
from ...commands import Action, Command
from ...groups import group_by
from ...next_steps import Step
from ...pending import Pending

_RELEASE = (
    "If no work was done by the {count:,} calls that a crash or deployment has ended, free their keys. "
    "A key that is stopped later stays stopped."
)


def stopped_by(stopped: Sequence[Pending], function: str, time: datetime) -> list[Pending]:
    """Return the keys that a list with this time had for the function, and that are still stopped."""
    return [item for item in filter(_has_crashed, stopped) if item.owner == function and item.since <= time]


def none_stopped(function: str) -> str:
    return f"{function} has no key that a crash had stopped by that time."


def with_release(stopped: Sequence[Pending], now: datetime) -> list[Pending]:
    """Add the command to the advice for each key that it frees, if it frees several.

    It leaves out the newest keys, because an instance whose clock is behind can still stop another with their time.
    """
    advised = {item.name: item for item in stopped}
    settled = [item for item in filter(_has_crashed, stopped) if item.since < now - Claims().skew]

    for function, items in group_by(settled, attrgetter("owner")).items():
        if len(items) == 1:
            continue

        newest = max(item.since for item in items).astimezone(UTC)
        command = Command(Action.RELEASE, (function,), operand=f"{newest:%Y-%m-%dT%H:%M:%S.%f}Z")
        release = Step(_RELEASE.format(count=len(items)), command, takes_many=True, is_irreversible=True)
        for item in items:
            advised[item.name] = replace(item, next_step=item.next_step.or_else(release))
    return list(advised.values())


def _has_crashed(item: Pending) -> bool:
    """Whether a crash has stopped the key, and not an exception."""
    marker = item.stored.marker
    stop = marker.claim.refusal if marker and marker.claim else None
    return stop is not None and code_of(stop) is Code.CRASHED_CALL
