"""NCRONTAB expressions: `second minute hour day month day-of-week`, the second optional.

Source: the NCrontab library (`CrontabFieldImpl.cs`, `CrontabField.cs`, `CrontabSchedule.cs`), with its quirks: a range
that runs backwards is turned round, a step below 1 counts as 1, a name may be cut short, and day and day of the week
must both fit.
"""

import re
from dataclasses import dataclass
from datetime import datetime, timedelta

_MONTHS = (
    *("January", "February", "March", "April", "May", "June"),
    *("July", "August", "September", "October", "November", "December"),
)
_DAYS = ("Sunday", "Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday")
# The rarest days there are: 29 February on one day of the week comes again after 40 years at the latest.
_LONGEST_SEARCH = timedelta(days=366 * 41)


class InvalidExpression(ValueError):
    """The text is no NCRONTAB expression; the message says which field is wrong."""


@dataclass(frozen=True, slots=True)
class _Field:
    """One position of an expression."""

    name: str
    lowest: int
    highest: int
    # Names of the values from the lowest on; empty where there are none.
    names: tuple[str, ...] = ()

    def values(self, text: str) -> frozenset[int]:
        """All values that a field's text allows. Raises InvalidExpression."""
        try:
            return frozenset().union(*(self._element(element) for element in text.split(",")))
        except ValueError as error:
            raise InvalidExpression(f"{text!r} is no valid {self.name}: {error}") from error

    @property
    def every(self) -> frozenset[int]:
        """What `*` allows."""
        return frozenset(range(self.lowest, self.highest + 1))

    def _element(self, text: str) -> frozenset[int]:
        text, slash, step_text = text.partition("/")
        step = max(_integer(step_text), 1) if slash else 1
        if text == "*":
            first, last = self.lowest, self.highest
        elif "-" in text[1:]:
            start, _, end = text.partition("-")
            first, last = sorted((self._value(start), self._value(end)))
        else:
            first = self._value(text)
            last = self.highest if slash else first
        return frozenset(range(first, last + 1, step))

    def _value(self, text: str) -> int:
        value = _integer(text) if text[:1].isdigit() else self.lowest + self._index(text)
        if not self.lowest <= value <= self.highest:
            raise ValueError(f"{value} is not between {self.lowest} and {self.highest}")
        return value

    def _index(self, text: str) -> int:
        for index, name in enumerate(self.names):
            if text and name.lower().startswith(text.lower()):
                return index
        raise ValueError(f"{text!r} is no value")


def _integer(text: str) -> int:
    if not re.fullmatch(r"\s*[-+]?0*[0-9]{1,9}\s*", text):
        raise ValueError(f"{text!r} is not a number")
    return int(text)


_SECOND = _Field("second", 0, 59)
_MINUTE = _Field("minute", 0, 59)
_HOUR = _Field("hour", 0, 23)
_DAY = _Field("day", 1, 31)
_MONTH = _Field("month", 1, 12, _MONTHS)
_WEEKDAY = _Field("day of week", 0, 6, _DAYS)
_FIELDS = (_SECOND, _MINUTE, _HOUR, _DAY, _MONTH, _WEEKDAY)


@dataclass(frozen=True, slots=True)
class CronExpression:
    """A parsed expression: the allowed values of each field."""

    seconds: frozenset[int]
    minutes: frozenset[int]
    hours: frozenset[int]
    days: frozenset[int]
    months: frozenset[int]
    # 0 is Sunday.
    weekdays: frozenset[int]

    @staticmethod
    def parse(text: str) -> "CronExpression":
        """Reads five or six fields, five meaning second 0. Raises InvalidExpression."""
        parts = [part for part in text.split(" ") if part]
        if len(parts) == len(_FIELDS) - 1:
            parts = ["0", *parts]
        if len(parts) != len(_FIELDS):
            raise InvalidExpression(f"{text!r} has {len(parts)} fields; an NCRONTAB expression has six (or five)")
        return CronExpression(*(field.values(part) for field, part in zip(_FIELDS, parts, strict=True)))

    @property
    def is_more_than_once_a_minute(self) -> bool:
        """True for schedules whose every minute has several moments (`TimerSchedule.ShouldDisableScheduleMonitor`)."""
        rest = (self.minutes, self.hours, self.days, self.months, self.weekdays)
        return len(self.seconds) > 1 and all(
            values == field.every for values, field in zip(rest, _FIELDS[1:], strict=True)
        )

    def after(self, moment: datetime) -> datetime | None:
        """The first moment of the schedule after this one, at a whole second; None when there never is one."""
        start = moment.replace(microsecond=0) + timedelta(seconds=1)
        time_of_day = self._first_time(start.hour, start.minute, start.second)
        day = start.replace(hour=0, minute=0, second=0)
        if time_of_day is None or not self._fits(day):
            next_day = self._next_day(day)
            if next_day is None:
                return None
            day, time_of_day = next_day, (min(self.hours), min(self.minutes), min(self.seconds))
        hour, minute, second = time_of_day
        return day.replace(hour=hour, minute=minute, second=second)

    def _fits(self, day: datetime) -> bool:
        # datetime counts weekdays from Monday 1 to Sunday 7, NCRONTAB from Sunday 0.
        return day.month in self.months and day.day in self.days and day.isoweekday() % 7 in self.weekdays

    def _next_day(self, day: datetime) -> datetime | None:
        last = day + _LONGEST_SEARCH
        while day < last:
            day += timedelta(days=1)
            if self._fits(day):
                return day
        return None

    def _first_time(self, hour: int, minute: int, second: int) -> tuple[int, int, int] | None:
        """The first allowed time of the day that is not before the given one."""
        first_minute, first_second = min(self.minutes), min(self.seconds)
        if hour in self.hours:
            if minute in self.minutes and (seconds := [each for each in self.seconds if each >= second]):
                return hour, minute, min(seconds)
            if minutes := [each for each in self.minutes if each > minute]:
                return hour, min(minutes), first_second
        if hours := [each for each in self.hours if each > hour]:
            return min(hours), first_minute, first_second
        return None
