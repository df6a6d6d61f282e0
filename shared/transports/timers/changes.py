"""Lets an operator give up or retry a timer's work. Each function changes the record in memory only."""

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import UTC, datetime

from .progress import NEEDS_AN_OPERATOR, PROBLEMS, Progress
from .record import State, Step

_FAR_FUTURE = datetime(9000, 1, 1, tzinfo=UTC)
"""A later time would leave no room to compute the schedule's next one."""


@dataclass(frozen=True, slots=True)
class Change:
    """What `skip` or `retry` has changed. It is false if that is nothing."""

    steps: Sequence[Step] = ()
    """The affected steps, as they were before."""
    first: datetime | None = None
    """The first time that was given up before it had begun."""
    released: bool = False
    """Whether `retry` has released a record from another account, or `skip` has dismissed a crash of `due=`."""
    may_repeat: bool = False
    """Whether `retry` has released work that may have been done already."""

    def __bool__(self) -> bool:
        return bool(self.steps or self.first or self.released)


def skip(progress: Progress, until: datetime, partition: str | None = None) -> Change:
    """Give up the unfinished times up to `until`, in one partition or in all. A running step is not stopped."""
    until = min(until, _FAR_FUTURE).astimezone(UTC)
    steps = [step for step in progress.steps(partition) if step.due <= until]
    first = _first_not_begun(progress, until, partition)
    crashed_at = progress.crashed_at
    dismisses = partition is None and crashed_at is not None and crashed_at <= until

    cursor = progress.record.head.cursor
    if cursor and partition is None and (first or steps):
        cursor.skip(until)
    elif partition is not None and (first or steps):
        progress.record.head.skipped = {
            **progress.skipped,
            partition: max(until, progress.skipped.get(partition, until)),
        }

    for step in steps:
        progress.record.move_on(step, until, progress.now)
    if dismisses:
        progress.record.head.crashed_at = None
        progress.record.head.lease = progress.record.head.lease if progress.is_running else None
    return Change(steps, first, released=dismisses)


def retry(progress: Progress, partition: str | None = None) -> Change:
    """Let the next run try the steps that have a problem. Without a partition, also release a held record."""
    steps = [step for step in progress.steps(partition) if step.state in PROBLEMS]
    releases = partition is None and progress.is_held

    for step in steps:
        if step.state in NEEDS_AN_OPERATOR:
            progress.record.replace(step, step.but(state=State.WAITING, began=progress.now, retry_at=progress.now))
        else:
            progress.record.replace(step, step.but(retry_at=progress.now))
    if releases:
        progress.record.head.account = None

    may_repeat = releases or any(step.state is State.HELD for step in steps)
    return Change(steps, released=releases, may_repeat=may_repeat)


def _first_not_begun(progress: Progress, until: datetime, partition: str | None) -> datetime | None:
    """Return the first time up to `until` that has neither begun nor been given up."""
    cursor = progress.record.head.cursor
    if cursor is None:
        return None

    first = cursor.next
    if partition is not None:
        if cursor.after is not None and partition <= cursor.after:
            first = cursor.timetable.following(first)
        if partition in progress.skipped:
            first = max(first, cursor.timetable.after(progress.skipped[partition]))
    return first if first <= until else None
