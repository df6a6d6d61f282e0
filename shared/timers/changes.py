"""Lets an operator give up or retry a timer's work. Each function changes the record in memory only."""

from bisect import bisect_right
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime

from .progress import NEEDS_AN_OPERATOR, PROBLEMS, Progress
from .record import State, Step
from .timetable import SECOND

_FAR_FUTURE = datetime(9000, 1, 1, tzinfo=UTC)
"""A later time would leave no room to compute the schedule's next one."""


@dataclass(frozen=True, slots=True)
class Behind:
    """The times that wait behind a partition's unfinished step. The record has no step for them."""

    partition: str
    first: datetime
    last: datetime
    count: int


@dataclass(frozen=True, slots=True)
class Change:
    """What `skip` or `retry` has changed. It is false if that is nothing."""

    steps: Sequence[Step] = ()
    """The affected steps, as they were before."""
    behind: Sequence[Behind] = ()
    """The times that were given up while they waited behind a step."""
    first: datetime | None = None
    """The first time that was given up before it had begun."""
    released: bool = False
    """Whether `retry` has released a record from another account, or `skip` has dismissed a crash of `due=`."""
    may_repeat: bool = False
    """Whether `retry` has released work that may have been done already."""
    is_running: bool = False
    """Whether `skip` has given up a step that is running. That does not stop it."""

    def __bool__(self) -> bool:
        return bool(self.steps or self.behind or self.first or self.released)


def skip(progress: Progress, until: datetime, partition: str | None = None, *, catch_up: bool = True) -> Change:
    """Give up the unfinished and future times up to `until`, in one partition or in all."""
    head = progress.record.head
    until = min(until, _FAR_FUTURE).astimezone(UTC)
    steps = [step for step in progress.steps(partition) if step.due <= until]
    crashed_at = progress.crashed_at
    change = Change(
        steps,
        behind=list(times_behind(progress, steps, until, catch_up=catch_up)),
        first=_first_not_begun(progress, until, partition),
        released=partition is None and crashed_at is not None and crashed_at <= until,
        is_running=any(map(progress.is_step_running, steps)),
    )
    if not change:
        return change

    if partition is not None:
        head.skipped = {**head.skipped, partition: max(until, head.skipped.get(partition, until))}
    elif head.cursor:
        head.cursor.skip(until)
    else:
        head.crashed_at = None
        head.lease = head.lease if progress.is_running else None

    _remove(progress, steps, until, catch_up=catch_up)
    return change


def skip_steps(progress: Progress, due: datetime, partition: str | None = None, *, catch_up: bool = True) -> Change:
    """Give up one time where it is unfinished or waits behind a step, in one partition or in all.

    Every other time still runs.
    """
    unfinished = progress.steps(partition)
    steps = [step for step in unfinished if step.due == due]
    waiting = {
        each.partition for each in times_behind(progress, unfinished, due, catch_up=catch_up) if each.last == due
    }
    holding = [step for step in unfinished if step.holds_up and step.partition in waiting]
    behind = [Behind(step.partition, due, due, 1) for step in holding]
    change = Change(steps, behind, is_running=any(map(progress.is_step_running, steps)))

    cursor = progress.record.head.cursor
    if cursor and any(not step.partition for step in (*steps, *holding)):
        cursor.skip(due)  # Without `for_each=`, a repeated firing would run the time again.
    for step in holding:
        stored = progress.record.find(step.partition, step.due) or step  # It may be running, and must then stay so.
        progress.record.replace(stored, stored.but(skipped=(*stored.skipped, due)))
    _remove(progress, steps, due, catch_up=catch_up)
    return change


def retry(progress: Progress, partition: str | None = None, due: datetime | None = None) -> Change:
    """Let the next run try the steps that have a problem. If nothing selects some, also release a held record."""
    record, now = progress.record, progress.now
    steps = [step for step in progress.steps(partition) if step.state in PROBLEMS and due in (None, step.due)]
    releases = partition is None and due is None and progress.is_held

    for step in steps:
        if step.state in NEEDS_AN_OPERATOR:
            record.replace(step, step.but(state=State.WAITING, began=now, retry_at=now))
        else:
            stored = record.find(step.partition, step.due) or step  # It may be running, and must then stay so.
            record.replace(stored, stored.but(retry_at=min(stored.retry_at, now)))
    if releases:
        record.head.account = None

    may_repeat = releases or any(step.state is State.HELD for step in steps)
    return Change(steps, released=releases, may_repeat=may_repeat)


def times_behind(progress: Progress, steps: Sequence[Step], until: datetime, *, catch_up: bool) -> Iterator[Behind]:
    """Yield the times up to `until` that have begun, and wait for these steps."""
    cursor = progress.record.head.cursor
    holding = [step for step in steps if step.holds_up]
    if cursor is None or not holding:
        return

    times: list[datetime] = []
    due = _last_to_pass(progress, min(step.due for step in holding), catch_up=catch_up)
    while (following := cursor.begun_after(due, "")) and following <= until:
        times.append(due := following)

    for step in holding:
        start = bisect_right(times, step.due)
        end = len(times)
        if times and not cursor.begun_after(times[-1] - SECOND, step.partition):
            end -= 1  # The run has not reached this partition yet.
        left: Sequence[int] = range(start, end)
        if step.skipped:
            left = [index for index in left if times[index] not in step.skipped]
        if left:
            yield Behind(step.partition, times[left[0]], times[left[-1]], len(left))


def _remove(progress: Progress, steps: Sequence[Step], until: datetime, *, catch_up: bool) -> None:
    past = _last_to_pass(progress, until, catch_up=catch_up)
    for step in steps:
        progress.record.move_on(step, past, progress.now)


def _last_to_pass(progress: Progress, due: datetime, *, catch_up: bool) -> datetime:
    """Return the time after which a partition continues. Without `catch_up`, only the latest one is left to run."""
    return due if catch_up or progress.latest is None else max(due, progress.latest - SECOND)


def _first_not_begun(progress: Progress, until: datetime, partition: str | None) -> datetime | None:
    """Return the first time up to `until` that has neither begun nor been given up."""
    cursor = progress.record.head.cursor
    if cursor is None:
        return None

    first = cursor.next
    if partition is not None:
        if cursor.after is not None and partition <= cursor.after:
            first = cursor.following(first)
        if partition in progress.skipped:
            first = max(first, cursor.following(progress.skipped[partition]))
    return first if first <= until else None
