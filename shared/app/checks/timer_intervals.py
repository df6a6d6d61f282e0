"""Warns if a timer's `every=` does not describe the times of its schedule.

A run that is started by hand gets its scheduled time from `every=`. If no scheduled run has that time, the run is an
extra occurrence, and repeats the work.
"""

from collections.abc import Sequence
from datetime import UTC, datetime, timedelta
from itertools import pairwise

from ...host_rules.schedules import Cron
from ...idempotency.diagnostics.mistakes import warn_once
from ...transports.timer import Every

_OTHER_TIMES = (
    "%s: every= does not describe the times of the schedule, so a run that is started by hand can repeat the work of a "
    "scheduled one. %s"
)
_NO_INTERVAL = "No interval does, so remove every=, or use due= instead."
_SAMPLE_START = datetime(2026, 1, 1, tzinfo=UTC)
_SAMPLE_END = datetime(2029, 1, 1, tzinfo=UTC)
_MAX_SAMPLE_SIZE = 64
_UNITS = ("weeks", "days", "hours", "minutes", "seconds")


def warn_of_other_times(function: str, schedule: Cron, every: Every) -> None:
    times = _sample(schedule)
    if len(times) < 2 or not every.period:
        return

    # A schedule may leave out some of its intervals, such as those of a weekend.
    period = min(later - earlier for earlier, later in pairwise(times))
    if _describes(every, times, period):
        return

    offset = times[0] - Every(period).latest(times[0])
    fitting = Every(period, offset)
    remedy = f"Pass every={_as_code(fitting)}." if _describes(fitting, times, period) else _NO_INTERVAL
    warn_once(_OTHER_TIMES, function, remedy)


def _sample(schedule: Cron) -> list[datetime]:
    times: list[datetime] = []
    time = schedule.after(_SAMPLE_START)
    while time < _SAMPLE_END and len(times) < _MAX_SAMPLE_SIZE:
        times.append(time)
        time = schedule.after(time)
    return times


def _describes(every: Every, times: Sequence[datetime], period: timedelta) -> bool:
    """Whether a run in the last second of each time's period is still given that time."""
    return all(every.latest(time + period - timedelta(seconds=1)) == time for time in times)


def _as_code(every: Every) -> str:
    offset = f", offset={_duration_as_code(every.offset)}" if every.offset else ""
    return f"Every({_duration_as_code(every.period)}{offset})"


def _duration_as_code(duration: timedelta) -> str:
    arguments = []
    for unit in _UNITS:
        count, duration = divmod(duration, timedelta(**{unit: 1}))
        if count:
            arguments.append(f"{unit}={count}")
    return f"timedelta({', '.join(arguments)})"
