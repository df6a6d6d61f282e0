"""Reads which time the Functions host has fired a timer for, and turns an outcome into the function's result."""

from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import Self, assert_never

import azure.functions as func

from ..idempotency import Busy, Duplicate, Outcome, Processed, Rejected, Stale, TransientFailure
from .timetable import Timetable

RETRY_BUDGET = 60.0
"""Seconds for which transient failures are retried within a run."""
_EARLY = timedelta(seconds=5)
"""A run that starts up to this long before a scheduled time is the run for that time, because clocks differ."""


class OccurrenceRejected(Exception):
    """The handler rejected a timer run. An operator must fix the cause."""


@dataclass(frozen=True, slots=True)
class Firing:
    """One invocation of a timer's own function."""

    due: datetime
    """The scheduled time that the invocation stands for."""
    is_named: bool
    """Whether the host has named that time. Otherwise it is the latest one, as for a run that is started by hand."""
    at: datetime
    """When the invocation began. It runs no later time."""
    is_past_due: bool = False

    @property
    def named(self) -> datetime | None:
        return self.due if self.is_named else None

    def shows_end_of(self, fired: datetime | None) -> bool:
        """Whether the invocation for which the host named `fired` must have ended.

        The host never overlaps a timer's scheduled firings. A manual run can overlap one, and then gets the same time,
        but is never past due.
        """
        return self.is_named and fired is not None and (fired < self.due or self.is_past_due)

    @classmethod
    def of(cls, request: func.TimerRequest, timetable: Timetable, now: datetime) -> Self:
        """Read the status that the host stored before the run (WebJobs extensions, `TimerListener.cs`).

        Its `Next` is the time that is due. For a manual run, `Next` is in the future, or long past if the function is
        disabled. Without a schedule monitor there is no status.
        """
        match getattr(request, "schedule_status", None):  # `func.TimerRequest` does not declare this attribute
            case {"Next": str(text)} if (named := _in_utc(text)) <= now + _EARLY and timetable.has_fixed_times:
                named = timetable.as_scheduled(named)
                if named <= now + _EARLY and (request.past_due or timetable.after(named) > now):
                    return cls(named, is_named=True, at=now, is_past_due=request.past_due)

        latest = timetable.latest(now)
        following = timetable.after(latest)
        is_early = following - now <= min(_EARLY, now - latest)
        return cls(following if is_early else latest, is_named=False, at=now)


def _in_utc(text: str) -> datetime:
    """Parse an ISO 8601 time from the host and convert it to UTC. A time without an offset is already UTC."""
    moment = datetime.fromisoformat(text).replace(microsecond=0)
    return moment.astimezone(UTC) if moment.tzinfo else moment.replace(tzinfo=UTC)


def raise_unless_finished(outcome: Outcome) -> None:
    match outcome:
        case Processed() | Duplicate() | Stale():
            return
        case Busy(description=description):
            raise TransientFailure(description)
        case Rejected(reason=reason, description=description):
            raise OccurrenceRejected(f"{reason}: {description}")
        case _:
            assert_never(outcome)
