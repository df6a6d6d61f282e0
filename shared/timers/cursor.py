"""Keeps a timer's place in its schedule, also when that schedule changes.

A time *begins* in a partition when its step is entered in the record. The cursor passes through the times in order, and
through each time's partitions in sorted order. It never waits for a partition: one that is behind later goes through
the times that the cursor has begun meanwhile.

When the schedule changes, the old one keeps the times that it still owes, and the new one follows them. Times only ever
rise, because the record tells from their order which have begun.
"""

from collections.abc import Iterator
from datetime import datetime
from typing import NamedTuple, Self, cast

from pydantic import BaseModel, ConfigDict
from pydantic.alias_generators import to_camel

from ..host_rules.schedules import END_OF_TIME
from .timetable import SECOND, Period, Timetable

_SPANS_KEPT = 10
"""These many spans are kept although no partition needs them, so that a repeated firing is recognised."""


class Stored(BaseModel):
    """A part of a timer's record."""

    model_config = ConfigDict(alias_generator=to_camel, populate_by_name=True, defer_build=True)


class Span(Stored):
    """Consecutive times of one schedule that have begun."""

    timetable: Timetable
    first: datetime
    last: datetime


class Earlier(Stored):
    """A schedule that has been replaced while some of its times had not begun."""

    timetable: Timetable
    ended: datetime
    then: datetime | None = None
    """The first time of the schedule that follows it. By default, that is its first time after `ended`."""


class _Stretch(NamedTuple):
    """The times that one schedule has yet to complete. There are none if `first` is after `ended`."""

    timetable: Timetable
    first: datetime
    ended: datetime


class Cursor(Stored):
    timetable: Timetable
    since: datetime
    """The first scheduled time after the library first saw the timer."""
    next: datetime
    """The first time that has not begun in every partition."""
    after: str | None = None
    """The last partition in which `next` has begun."""
    earlier: list[Earlier] = []
    spans: list[Span] = []
    skipped_until: datetime | None = None
    """The last time that an operator has given up in all partitions."""
    moved_from: datetime | None = None
    """The start of the first `Period` that the schedule has taken over in a move. No earlier one is left to it."""

    @classmethod
    def starting(cls, timetable: Timetable, now: datetime) -> Self:
        first = timetable.after(now)
        return cls(timetable=timetable, since=first, next=first)

    @property
    def latest(self) -> datetime | None:
        """The latest time that has begun in some partition."""
        return self.spans[-1].last if self.spans else None

    def begin(self, last_partition: str | None, *, is_complete: bool) -> None:
        """Note that `next` has begun up to this partition, and move to the following time if that is all of them."""
        if self.latest != self.next:
            self._add_to_spans(self.next)

        self.after = last_partition
        if is_complete:
            self._move_to(self.following(self.next))

    def pass_missed_times(self, now: datetime) -> None:
        """Move to the latest time that is due, unless `next` has already begun somewhere."""
        if self.after is not None:
            return

        for timetable, first, ended in list(self._stretches()):
            if first <= (until := min(now, ended)):
                self._move_to(max(first, timetable.latest(until)))

    def begun_after(self, moment: datetime, partition: str) -> datetime | None:
        """Return the first time after `moment` that has begun in this partition."""
        span = next((span for span in self.spans if span.last > moment), None)
        if span is None:
            return None

        due = span.first if moment < span.first else span.timetable.after(moment)
        has_begun = due != self.next or (self.after is not None and partition <= self.after)
        return due if has_begun else None

    def following(self, moment: datetime) -> datetime:
        """Return the first time after `moment` from `next` on. After a move, it can be one of an earlier schedule."""
        for timetable, first, ended in self._stretches():
            due = first if moment < first else max(timetable.following(first), timetable.after(moment))
            if (due := max(due, self.since)) <= ended:
                return due
        return END_OF_TIME

    def has_begun(self, due: datetime) -> bool:
        return any(
            span.first <= due <= span.last and due in (span.first, span.timetable.latest(due)) for span in self.spans
        )

    def zone_of(self, due: datetime) -> str:
        """Return the time zone of the schedule that produced this time."""
        return next((span.timetable for span in self.spans if due <= span.last), self._timetable_of_next).zone

    def forget_before(self, oldest_needed: datetime) -> None:
        recent = self.spans[-_SPANS_KEPT:]
        self.spans = [span for span in self.spans[:-_SPANS_KEPT] if span.last >= oldest_needed] + recent

    def is_skipped(self, due: datetime) -> bool:
        return self.skipped_until is not None and due <= self.skipped_until

    def is_before_start(self, due: datetime) -> bool:
        """Whether this time belongs to a period before the timer's first."""
        return self.timetable.following(due) <= self.since

    def start_at(self, due: datetime) -> None:
        """Make `due`, for which the timer has been fired, the next time, unless that would repeat or lose one."""
        if self.earlier or self.is_skipped(due) or due >= self.next or (self.latest and due <= self.latest):
            return

        period = self.timetable.period_of(due)
        if period and period == self.timetable.period_of(self.next):
            self.next = due  # A test may fire earlier in the same period.
            self.since = min(self.since, due)
        elif self._is_unused and self.is_before_start(due):
            self.next = due

    def reschedule(self, timetable: Timetable, now: datetime, fired: datetime | None = None) -> None:
        """Change the schedule. `fired` is a time that the host has named for the new one, which so applied by then.

        After a move within the period, such as a month, or to another zone, each period still runs once.
        """
        changed = fired - SECOND if fired else now
        passed = max(changed, self.skipped_until or changed, self.latest or changed)

        if self._is_unused and self.next > now:
            self._replace_from(timetable, passed)
            self.since = self.next
        elif self.timetable.shares_periods_with(timetable, self._first_movable):
            self._move_within_periods(timetable, now)
        else:
            self._replace_from(timetable, passed)

        self.timetable = timetable

    def moved_skip(self, until: datetime, old: Timetable) -> datetime:
        """Return the time up to which a partition must skip to give up the same periods as before `reschedule`."""
        if self.moved_from is None or (self._last_kept and until <= self._last_kept):
            return until

        *_, (new, first, _) = self._stretches()
        skipped = _period(old, old.latest(until))
        if self.moved_from < skipped.end:
            # A month in which the new schedule has no time must stay covered for a further move.
            last = new.last_before(skipped.end) if new.fires_in(skipped) else new.first_from(skipped.end) - SECOND
            until = max(until, last)

        owed = _period(old, old.first_from(skipped.end))
        return min(until, max(first, new.first_from(owed.start)) - SECOND)

    def skip(self, until: datetime) -> None:
        self.skipped_until = max(until, self.skipped_until or until)
        if self.next <= until:
            self._move_to(self.following(until))

    def _replace_from(self, timetable: Timetable, passed: datetime) -> None:
        """Follow a schedule of another kind after `passed`, and the present ones until then."""
        first = timetable.after(passed)
        self.since = min(self.since, first)  # The present schedule's first time may be yet to come.
        self.moved_from = None

        if self.next > passed:
            self.next = first
            self.earlier = []
            return

        for earlier in self.earlier:
            earlier.ended = min(earlier.ended, passed)
        self.earlier = [*self.earlier, Earlier(timetable=self.timetable, ended=passed)]

    def _move_within_periods(self, timetable: Timetable, now: datetime) -> None:
        old = self.timetable
        movable = self._first_movable
        start = self._first_period_for(timetable, movable, now)

        if _period(old, movable).start < start:
            self.earlier = [*self.earlier, Earlier(timetable=old, ended=max(movable, old.last_before(start)))]
        elif movable != self.next and not self.earlier:
            self.earlier = [Earlier(timetable=old, ended=self.next)]

        # Further east, a period's time can precede that of the period before. It then follows that one at once.
        first = timetable.first_from(start)
        if self._last_kept:
            first = max(first, self._last_kept + SECOND)

        if self.earlier:
            self.earlier[-1].then = first
        else:
            self.next = first
        self.since = min(self.since, first)
        self.moved_from = start

    def _first_period_for(self, new: Timetable, movable: datetime, now: datetime) -> datetime:
        """Return the start of the first period that a moved schedule takes over.

        That is the present one, unless it is done or skipped, or only the old schedule has a time left in it.
        """
        old = self.timetable
        present = (_period(old, now), _period(new, now))
        limits = [min(period.start for period in present)]

        # The periods before that of `movable` are done, except those without a time, as February is for the 31st.
        limits.append(_period(old, old.last_before(_period(old, movable).start)).end)
        if self.moved_from:
            limits.append(self.moved_from)
        if self.spans and (span := self.spans[-1]).timetable.shares_periods_with(old, span.last):
            limits.append(_period(span.timetable, span.last).end)

        limits += [period.end for period in present if old.fires_in(period) and not new.fires_in(period)]

        start = max(limits)
        while self.is_skipped(first := new.first_from(start)):
            start = _period(new, first).end
        return start

    @property
    def _first_movable(self) -> datetime:
        """The present schedule's first time that has not begun, and that the host has not added before the start."""
        *_, present = self._stretches()
        is_fixed = not self.earlier and self.after is not None
        return self.following(self.next) if is_fixed else max(present.first, self.since)

    @property
    def _last_kept(self) -> datetime | None:
        """The last time that has begun, or that an earlier schedule has kept."""
        return self.earlier[-1].ended if self.earlier else self.latest

    @property
    def _is_unused(self) -> bool:
        return not self.spans and self.next == self.since

    @property
    def _timetable_of_next(self) -> Timetable:
        return self.earlier[0].timetable if self.earlier else self.timetable

    def _move_to(self, due: datetime) -> None:
        self.next = due
        self.after = None
        self.earlier = [earlier for earlier in self.earlier if due <= earlier.ended]

    def _stretches(self) -> Iterator[_Stretch]:
        first = self.next
        timetables = [*(earlier.timetable for earlier in self.earlier), self.timetable]

        for earlier, successor in zip(self.earlier, timetables[1:], strict=True):
            yield _Stretch(earlier.timetable, first, earlier.ended)
            first = earlier.then or successor.after(earlier.ended)
        yield _Stretch(self.timetable, first, END_OF_TIME)

    def _add_to_spans(self, due: datetime) -> None:
        timetable = self._timetable_of_next
        if self.spans and self.spans[-1].timetable == timetable and timetable.after(self.spans[-1].last) == due:
            self.spans[-1].last = due
        else:
            self.spans = [*self.spans, Span(timetable=timetable, first=due, last=due)]


def _period(timetable: Timetable, time: datetime) -> Period:
    """Return the period of a time, for a schedule that is known to have periods."""
    return cast(Period, timetable.period_of(time))
