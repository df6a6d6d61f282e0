"""The level, message and fields of the log record for a timer's state."""

import logging

from ..idempotency import TimerChecked
from .bounded import Fields

_LATE_SECONDS = 60
"""A time that has just become due is about to get its own firing."""


def level(event: TimerChecked) -> int:
    return logging.WARNING if _findings(event) else logging.DEBUG


def sentence(event: TimerChecked) -> str:
    if findings := _findings(event):
        return f"{event.consumer}: the timer has unfinished work: {', '.join(findings)}. Run `timers list`."
    return f"{event.consumer}: the timer is up to date"


def fields(event: TimerChecked) -> Fields:
    return {"consumer": event.consumer, "overdue": round(event.overdue, 4), **event.problems}


def _findings(event: TimerChecked) -> list[str]:
    late = [f"overdue by {event.overdue:.0f} s"] if event.overdue > _LATE_SECONDS else []
    return late + [f"{count:,} {state.replace('_', ' ')}" for state, count in event.problems.items() if count]
