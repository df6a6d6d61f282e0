"""The schedule of a timer trigger: an NCRONTAB expression or a time span (`TimerSchedule.cs` of the extension)."""

from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import Protocol

from ..errors import HostError
from ..timespan import lenient_timespan
from .cron import CronExpression, InvalidExpression

# A constant schedule that fires more often than this is not monitored.
_SHORTEST_MONITORED = timedelta(minutes=1)
_END_OF_TIME = datetime.max.replace(tzinfo=UTC)


class Schedule(Protocol):
    """When a timer is due."""

    @property
    def adjusts_for_dst(self) -> bool:
        """What the function sees as `Schedule.AdjustForDST`."""

    @property
    def is_monitored(self) -> bool:
        """False for schedules so frequent that the host does not store their status."""

    def after(self, moment: datetime) -> datetime:
        """The first time due after the moment."""


@dataclass(frozen=True, slots=True)
class CronSchedule:
    """Due at the moments of an expression, in UTC."""

    expression: CronExpression

    adjusts_for_dst = True

    @property
    def is_monitored(self) -> bool:
        """See `Schedule`."""
        return not self.expression.is_more_than_once_a_minute

    def after(self, moment: datetime) -> datetime:
        """See `Schedule`. An expression such as 30 February is never due, which suits a timer that is run by hand."""
        return self.expression.after(moment) or _END_OF_TIME


@dataclass(frozen=True, slots=True)
class ConstantSchedule:
    """Due when the interval has passed since the last run began."""

    interval: timedelta

    adjusts_for_dst = False

    @property
    def is_monitored(self) -> bool:
        """See `Schedule`."""
        return self.interval >= _SHORTEST_MONITORED

    def after(self, moment: datetime) -> datetime:
        """See `Schedule`."""
        return moment + min(self.interval, _END_OF_TIME - moment)


def parse_schedule(text: str) -> Schedule:
    """An NCRONTAB expression, else a time span. Raises HostError for what is neither, or is not above zero."""
    try:
        return CronSchedule(CronExpression.parse(text))
    except InvalidExpression as wrong:
        try:
            interval = lenient_timespan(text)
        except HostError:
            raise HostError(f"{text!r} is neither an NCRONTAB expression nor a time span: {wrong}") from wrong
    if interval <= timedelta():
        raise HostError(f"a timer every {text} would never stop firing")
    return ConstantSchedule(interval)
