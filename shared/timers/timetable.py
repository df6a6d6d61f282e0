"""Computes the times of a schedule in the host's time zone, and the calendar period to which each belongs."""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from datetime import UTC, datetime, timedelta, tzinfo
from functools import cache
from typing import NamedTuple

from ..host_rules.schedules import END_OF_TIME, Cron, TimeSpan, parse_schedule
from ..idempotency.keys.occurrence import zone_named

SECOND = timedelta(seconds=1)
_DAY = timedelta(days=1)
_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_LONGEST_PERIOD = timedelta(days=3_660)
_HOURS_A_DAY = 24
_DAYS_A_WEEK = 7
_ANY_WEEKDAY = set(range(_DAYS_A_WEEK))
_parsed = cache(parse_schedule)


@dataclass(frozen=True, slots=True)
class Every:
    """A fixed interval, with which a `due=` function can compute its times."""

    period: timedelta
    """The time between two runs, from one second to ten years."""
    offset: timedelta = timedelta()
    """Shifts the intervals: pass `timedelta(hours=6)` for a daily run at 06:00 UTC. By default, intervals start at
    midnight UTC, and weekly intervals start on Thursday."""

    def __post_init__(self) -> None:
        if not (isinstance(self.period, timedelta) and SECOND <= self.period <= _LONGEST_PERIOD):
            raise ValueError(f"Every needs a timedelta from one second to ten years, not {self.period!r}.")
        if not (isinstance(self.offset, timedelta) and -_LONGEST_PERIOD <= self.offset <= _LONGEST_PERIOD):
            raise ValueError(f"The offset of Every must be a timedelta of at most ten years, not {self.offset!r}.")

    def latest(self, now: datetime) -> datetime:
        """Return the latest scheduled time at or before `now`."""
        return now - (now - _EPOCH - self.offset) % self.period


class Period(NamedTuple):
    """A calendar month, week, day or hour. Its limits are local times, so two time zones have the same periods."""

    start: datetime
    end: datetime
    chosen_by: Sequence[set[int]]
    """The schedule's fields that say in which periods of this length it fires."""


@dataclass(frozen=True, slots=True)
class Timetable:
    """A schedule with its time zone. All arguments and results are in UTC.

    When the clocks go forward, a time in the missing hour moves forward with them, unless it would leave its day.
    When they go back, a time in the repeated hour counts once, unless the schedule fires in every hour.
    """

    schedule: str
    """An NCRONTAB expression. An app setting can also hold an interval, which is counted from 1970."""
    zone: str = ""
    """The name of the time zone. If it is empty or unknown, the zone is UTC, as for the host."""
    offset: timedelta = timedelta()
    """Shifts the times of an interval."""

    @classmethod
    def of(cls, every: Every) -> "Timetable":
        minutes, seconds = divmod(every.period.seconds, 60)
        return cls(f"{every.period.days}.{minutes // 60:02}:{minutes % 60:02}:{seconds:02}", offset=every.offset)

    @property
    def has_fixed_times(self) -> bool:
        """False for an interval, which the host counts from the start of each run."""
        return isinstance(_parsed(self.schedule), Cron)

    def after(self, moment: datetime) -> datetime:
        """Return the first scheduled time after `moment`, or `END_OF_TIME`."""
        schedule = _parsed(self.schedule)
        if isinstance(schedule, TimeSpan):
            period = timedelta(seconds=min(max(round(schedule.seconds), 1), _LONGEST_PERIOD.total_seconds()))
            return Every(period, self.offset).latest(moment) + period

        zone = zone_named(self.zone)
        if zone is UTC:
            return schedule.after(moment)

        # Around a change of the clocks, local times are not in the order in which they happen.
        offsets = [(moment + days * _DAY).astimezone(zone).utcoffset() or timedelta() for days in (-1, 0, 1)]
        first = END_OF_TIME
        local = schedule.after(moment + min(offsets))
        while local < END_OF_TIME and local - max(offsets) < first:
            first = min([first, *(time for time in _times_at(local, schedule, zone) if time > moment)])
            local = schedule.after(local)
        return first

    def latest(self, now: datetime) -> datetime:
        """Return the last scheduled time that is not after `now`, or the start of 1970 if there is none."""
        back = SECOND
        while (due := self.after(now - back)) > now:
            if now - back < _EPOCH:
                return _EPOCH
            back *= 2

        while (following := self.after(due)) <= now:
            due = following
        return due

    def as_scheduled(self, fired: datetime) -> datetime:
        """Return the time that the host means by `fired`. On some plans it ignores the time zone, and fires in UTC."""
        in_zone = fired.replace(tzinfo=zone_named(self.zone)).astimezone(UTC)
        return next((time for time in (fired, in_zone) if self.after(time - SECOND) == time), fired)

    def period_of(self, time: datetime) -> Period | None:
        """Return the longest calendar period around `time` in which the schedule fires at most once."""
        schedule = _parsed(self.schedule)
        if isinstance(schedule, TimeSpan) or len(schedule.seconds) * len(schedule.minutes) > 1 or time == END_OF_TIME:
            return None

        dates = (schedule.days, schedule.months, schedule.weekdays)
        hour = time.astimezone(zone_named(self.zone)).replace(minute=0, second=0, microsecond=0)
        day = hour.replace(hour=0, fold=0, tzinfo=None)

        if len(schedule.hours) > 1:
            start = hour.astimezone(UTC)  # The local time cannot tell the two repeated hours apart.
            return Period(start, start + timedelta(hours=1), (schedule.hours, *dates))

        is_nth_weekday = len(schedule.weekdays) == 1 and max(schedule.days) - min(schedule.days) == _DAYS_A_WEEK - 1
        if len(schedule.days) == 1 or is_nth_weekday:
            month = day.replace(day=1)
            weekdays = _ANY_WEEKDAY if is_nth_weekday else schedule.weekdays
            return Period(month, (month + 31 * _DAY).replace(day=1), (schedule.months, weekdays))
        if len(schedule.weekdays) == 1:
            week = day - day.weekday() * _DAY
            return Period(week, week + 7 * _DAY, (schedule.days, schedule.months))
        return Period(day, day + _DAY, dates)

    def shares_periods_with(self, other: "Timetable", time: datetime) -> bool:
        """Whether the two differ only in their zone, or in where they fire within a period. `time` is one of ours."""
        period = self.period_of(time)
        if period is None or period != replace(other, zone=self.zone).period_of(time):
            return False
        if period.start.tzinfo is None or self.zone == other.zone:
            return True

        # Hours are in UTC, so a schedule that leaves some out has other ones in another zone.
        return len(period.chosen_by[0]) == _HOURS_A_DAY and period == other.period_of(time)

    def following(self, due: datetime) -> datetime:
        """Return the first scheduled time after the period of `due`, which need not be a scheduled time."""
        period = self.period_of(due)
        return self.first_from(period.end) if period else self.after(due)

    def fires_in(self, period: Period) -> bool:
        return self.first_from(period.start) < self._in_utc(period.end)

    def first_from(self, limit: datetime) -> datetime:
        """Return the first scheduled time from the start or end of a `Period` on."""
        return self.after(self._in_utc(limit) - SECOND)

    def last_before(self, limit: datetime) -> datetime:
        """Return the last scheduled time before the start or end of a `Period`."""
        return self.latest(self._in_utc(limit) - SECOND)

    def _in_utc(self, limit: datetime) -> datetime:
        return limit if limit.tzinfo else limit.replace(tzinfo=zone_named(self.zone)).astimezone(UTC)


def _times_at(local: datetime, schedule: Cron, zone: tzinfo) -> list[datetime]:
    """Return the times in UTC at which the schedule fires for a local time, whose own `tzinfo` is ignored."""
    first, second = (local.replace(tzinfo=zone, fold=fold).astimezone(UTC) for fold in (0, 1))
    if len(schedule.hours) == _HOURS_A_DAY:
        return [first, second]
    return [first if first.astimezone(zone).day == local.day else second]  # Greenland skips the hour before midnight.
