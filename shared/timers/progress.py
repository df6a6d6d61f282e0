"""Says how far a timer has got and what is wrong with it."""

from collections import Counter
from collections.abc import Mapping
from datetime import datetime, timedelta
from typing import Any, Self

from ..host_rules.schedules import END_OF_TIME
from ..idempotency import DeduplicationKey, IdempotentConsumer, Marker, Occurrence, TimerChecked
from ..idempotency.database.store import read_latest
from ..idempotency.diagnostics.description import Code, Description
from ..idempotency.keys.named import named_partition
from ..idempotency.markers.placement import marker_for
from .record import Record, State, Step

OVERDUE_AFTER = timedelta(minutes=15)
"""`resume_timers` has had three chances within this time."""
CRASH = Description("The worker stopped while this step was running or waiting for its turn.", Code.CRASHED)
PROBLEMS = (State.CRASHED, State.FAILING, State.REJECTED, State.HELD)
NEEDS_AN_OPERATOR = (State.REJECTED, State.HELD)


async def marker_of(consumer: IdempotentConsumer[Any], step: Step) -> Marker | None:
    """Read a step's marker, which has a claim unless the step has committed. Raises `TransientFailure`."""
    delivery = Occurrence(consumer.name, step.due, step.partition).delivery()
    handler = consumer.handler_for(delivery)
    key = DeduplicationKey.of(consumer.name, delivery.source, consumer.identity_of(delivery))
    partition = named_partition(handler.partition(delivery), consumer.store)

    document = await read_latest(consumer.store, partition, handler.placement.marker_id(delivery, key))
    marker = marker_for(key, document, consumer.clock.now())
    return marker if marker and marker.key == key.digest else None


class Progress:
    """A timer's record at the time `now`."""

    def __init__(self, name: str, record: Record, account: str, now: datetime) -> None:
        """`account` is the one from which the record was read."""
        self.name = name
        self.now = now
        self.record = record
        self._head = record.head
        self._current_account = account

    @classmethod
    async def read(cls, consumer: IdempotentConsumer[Any]) -> Self | None:
        """Return None if the timer has no record. Raises `TransientFailure`."""
        record = await Record.read(consumer.store, consumer.name)
        return cls(consumer.name, record, consumer.store.traits.account, consumer.clock.now()) if record.etag else None

    async def save(self) -> None:
        """Raises `CommitConflict` if the record has changed since it was read."""
        await self.record.save()

    @property
    def etag(self) -> str:
        return self.record.etag or ""

    @property
    def account(self) -> str:
        """The database account that the record names."""
        return self._head.account or self._current_account

    @property
    def schedule(self) -> str | None:
        return self._head.cursor.timetable.schedule if self._head.cursor else None

    @property
    def next(self) -> datetime | None:
        """The first time that has not begun in every partition, or None for a timer with `due=`."""
        return self._head.cursor.next if self._head.cursor else None

    @property
    def latest(self) -> datetime | None:
        """The latest time that has begun. With `due=`, it is the start of the latest run."""
        return self._head.cursor.latest if self._head.cursor else self._head.worked_at

    @property
    def begun(self) -> int:
        return self._head.begun

    @property
    def total(self) -> int:
        return self._head.total

    @property
    def skipped(self) -> Mapping[str, datetime]:
        return self._head.skipped

    @property
    def left_out(self) -> int:
        """How many documents the latest listing has left out, because their partition key is missing or mistyped."""
        return self._head.left_out.count if self._head.left_out else 0

    @property
    def is_running(self) -> bool:
        return any(run.until > self.now for run in (self._head.lease, *self._head.runs.values()) if run)

    def is_step_running(self, step: Step) -> bool:
        """Whether a live run has this step, which may still wait for a slot. `steps` lists a retry by its problem."""
        stored = self.record.find(step.partition, step.due)
        return stored is not None and self._head.vouches_for(stored, self.now)

    @property
    def crashed_at(self) -> datetime | None:
        """For a timer with `due=`, the start of a run that never ended. Other timers have crashed steps instead."""
        head = self._head
        if head.cursor:
            return None
        return head.crashed_at or (head.lease.started if head.lease and not self.is_running else None)

    @property
    def is_held(self) -> bool:
        """Whether work is due in a copy of the record, as after a restore. It may have been done in the original."""
        if self.account == self._current_account or self.next is None:
            return False
        return self.next <= self.now or any(step.state is not State.REJECTED for step in self.record.steps())

    @property
    def behind(self) -> timedelta:
        """For a timer that catches up, the age of the time after its oldest waiting or running one."""
        cursor = self._head.cursor
        if cursor is None or not self._head.catches_up:
            return timedelta()

        steps = (self._as_it_stands(step) for step in self.record.steps() if step.holds_up)
        oldest = min([cursor.next, *(step.due for step in steps if step.state not in PROBLEMS)])
        if oldest == END_OF_TIME:
            return timedelta()
        return max(self.now - cursor.timetable.following(oldest), timedelta())

    @property
    def unattended(self) -> timedelta:
        """How long work has been due without any run working on it."""
        if self.next is None or self.is_running:
            return timedelta()

        waiting = (step.retry_at for step in self.record.steps() if step.state is State.WAITING)
        since = min([self.next, *waiting])
        return max(self.now - max(since, self._head.worked_at or since), timedelta())

    @property
    def overdue(self) -> timedelta:
        return max(self.unattended, self.behind)

    @property
    def is_overdue(self) -> bool:
        return self.overdue > OVERDUE_AFTER

    def steps(self, partition: str | None = None) -> list[Step]:
        """Return the unfinished steps of one partition or of all, oldest first."""
        stored = self.record.steps() if partition is None else self.record.steps_in(partition)
        return sorted(map(self._as_it_stands, stored), key=lambda step: (step.due, step.partition))

    def problems(self) -> list[Step]:
        return [step for step in self.steps() if step.state in PROBLEMS]

    def will_run(self, occurrence: Occurrence) -> bool:
        """Whether this step is unfinished, and runs again without an operator."""
        step = self.record.find(occurrence.step, occurrence.due)
        return step is not None and step.state not in NEEDS_AN_OPERATOR and not self.is_held

    def event(self) -> TimerChecked:
        states = Counter(self._as_it_stands(step).state for step in self.record.steps())
        return TimerChecked(
            consumer=self.name,
            overdue=self.overdue.total_seconds(),
            crashed=states[State.CRASHED] + bool(self.crashed_at),
            failing=states[State.FAILING],
            rejected=states[State.REJECTED],
            held=states[State.HELD] + self.is_held,
            left_out=self.left_out,
        )

    def _as_it_stands(self, step: Step) -> Step:
        """A step keeps its problem until a retry reports a result, because that retry may hang or crash."""
        if step.state is not State.RUNNING:
            return step
        if step.description.code is Code.CRASHED or not self._head.vouches_for(step, self.now):
            return step.with_cause(State.CRASHED, CRASH)
        return step.but(state=State.FAILING) if step.cause else step
