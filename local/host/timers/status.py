"""What is remembered of a timer's runs, and what that means when a host starts.

Sources: `ScheduleMonitor.cs`, `ScheduleStatus.cs` and `TimerListener.cs` of the timer extension. Moments are in UTC, as
in Azure without WEBSITE_TIME_ZONE.
"""

import json
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any

from ...host_rules import schedules

NEVER = datetime.min.replace(tzinfo=UTC)
"""What .NET has in place of a moment that has not been."""


@dataclass(frozen=True, slots=True)
class ScheduleStatus:
    """One timer's record; the names below are those of the stored JSON."""

    # `Last`: when the last run began, or the time it was due when it began early.
    last: datetime
    # `Next`: when the next run is due; for the run that is handed this status, the time it was due itself.
    next: datetime
    # `LastUpdated`: from when `next` was computed.
    updated: datetime

    def as_json(self) -> dict[str, str]:
        """As Newtonsoft writes it."""
        return {"Last": _written(self.last), "Next": _written(self.next), "LastUpdated": _written(self.updated)}

    @staticmethod
    def read(text: str) -> "ScheduleStatus":
        """A stored status. Raises ValueError for what is none."""
        content = json.loads(text)
        try:
            return ScheduleStatus(*(_read(content[name]) for name in ("Last", "Next", "LastUpdated")))
        except (KeyError, TypeError) as error:
            raise ValueError(f"no timer status: {text!r}") from error


@dataclass(frozen=True, slots=True)
class Beginning:
    """How a timer begins when its host starts."""

    # What the first run is handed.
    status: ScheduleStatus
    # What has to be stored before, if anything.
    to_store: ScheduleStatus | None
    # At least one occurrence was missed: run at once.
    is_past_due: bool


def beginning(stored: ScheduleStatus | None, schedule: schedules.Schedule, now: datetime) -> Beginning:
    """What a starting host makes of the stored status (`CheckPastDueAsync` and `StartAsync` of the listener)."""
    if stored is None:
        due = schedule.after(now)
        # Not the same: what is stored knows when it was computed, what the first run sees does not.
        return Beginning(ScheduleStatus(NEVER, due, NEVER), ScheduleStatus(NEVER, due, now), is_past_due=False)
    computed_from = next((moment for moment in (stored.last, stored.updated) if moment != NEVER), now)
    expected = schedule.after(computed_from)
    if stored.next == expected:
        return Beginning(stored, None, is_past_due=now > stored.next)
    # The schedule has changed since: it is computed anew, and what the new one has missed does not count.
    if now > expected:
        expected, computed_from = schedule.after(now), now
    changed = ScheduleStatus(NEVER, expected, computed_from)
    return Beginning(changed, changed, is_past_due=False)


def timer_info(schedule: schedules.Schedule, status: ScheduleStatus | None, *, is_past_due: bool) -> str:
    """The trigger's value: `TimerInfo` as the host serialises it."""
    content: dict[str, Any] = {
        "Schedule": {"AdjustForDST": isinstance(schedule, schedules.Cron)},
        "ScheduleStatus": status.as_json() if status else None,
        "IsPastDue": is_past_due,
    }
    return json.dumps(content, separators=(",", ":"))


def _written(moment: datetime) -> str:
    text = moment.astimezone(UTC).replace(tzinfo=None).isoformat() if moment > NEVER else "0001-01-01T00:00:00"
    # Newtonsoft: a fraction only when there is one, without trailing zeros.
    return (text.rstrip("0") if "." in text else text) + "+00:00"


def _read(text: str) -> datetime:
    moment = datetime.fromisoformat(text)
    return moment if moment.tzinfo else moment.replace(tzinfo=UTC)
