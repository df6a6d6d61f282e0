"""Runs the times of a timer that are due, oldest first, and retries the steps that are unfinished.

A step is one time in one partition. A run works in batches: one commit enters a batch's steps in the record as
`RUNNING`, and stores the results that have come in. So a step that has not finished is always in the record.

| A step that                       | becomes    | and its partition's later times | It runs again                    |
|-----------------------------------|------------|---------------------------------|----------------------------------|
| has finished                      | (removed)  | start.                          |                                  |
| raised an exception, or left an   | `FAILING`  | wait.                           | after a pause, or when the timer |
| external call unfinished          |            |                                 | fires.                           |
| a dead run has left `RUNNING`     | `CRASHED`  | wait.                           | likewise, but alone.             |
| was rejected otherwise            | `REJECTED` | start.                          | after `timers retry`.            |
| was tried, and lost its partition | `REJECTED` | are rejected too.               | after `timers retry`.            |
| began before its oldest marker    | `HELD`     | wait.                           | after `timers retry`.            |

A run writes the record when a large batch leaves a slot free, when its batch has ended, and otherwise every 30 seconds.
Each write vouches for the run's steps for three minutes, and enters the next batch if a slot is free. So a slow step
keeps only its own slot.

The lease says which run may start steps, and a run renews it only while it may have some to start. `resume_timers`
leaves a timer alone while another run holds it. A firing takes it, and the other run only finishes its started steps.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Any, cast

from ..host_rules.schedules import END_OF_TIME
from ..idempotency import IdempotentConsumer
from ..idempotency.database.store import Where
from ..idempotency.diagnostics.description import Code
from .batches import Batches
from .cursor import Cursor
from .firing import Firing, OccurrenceRejected
from .lease import Holder
from .partitions import Partitions
from .progress import CRASH, Progress
from .record import Record, State, Step
from .slots import Result, Slots
from .step_runner import StepRunner
from .timetable import SECOND, Timetable

DEFAULT_CONCURRENCY = 16
_WRITES_PER_TERM = 6
_PAUSES = (timedelta(minutes=5), timedelta(minutes=20), timedelta(minutes=60))


@dataclass(frozen=True, slots=True, kw_only=True)
class ScheduledConsumer[M]:
    """A timer's consumer, for which each scheduled time is one message in each partition."""

    consumer: IdempotentConsumer[M]
    retention: timedelta
    catch_up: bool = True
    for_each: Where | None = None
    max_concurrency: int = DEFAULT_CONCURRENCY
    term: timedelta = timedelta(minutes=3)
    """How long a write vouches for a run's steps. With zero, a run renews nothing, and any other takes it for dead."""

    @property
    def finishes_each_step(self) -> bool:
        """Otherwise a later time replaces a failed step, which loses nothing and repeats no external call."""
        return self.catch_up or bool(self.consumer.effects)

    @property
    def is_held_by_restore(self) -> bool:
        """A plain poll is not, so its record names no account."""
        return self.finishes_each_step or bool(self.for_each)


async def fire(timer: ScheduledConsumer[Any], timetable: Timetable, firing: Firing) -> None:
    """Run all that is due or unfinished. Then raise the first failure, or else `OccurrenceRejected` for a rejection."""
    if timetable.after(firing.at) == END_OF_TIME:
        raise OccurrenceRejected(
            f"The schedule {timetable.schedule!r} has no further time, so the timer cannot run. Give it a real one."
        )

    run = _Run(timer, timetable, firing)
    await run.run()
    if error := run.steps.failure or run.steps.rejection:
        raise error


async def resume(timer: ScheduledConsumer[Any], timetable: Timetable) -> None:
    """Run what is due, and the steps whose pause is over. A step's failure is logged and recorded, but not raised.

    A schedule without a further time turns the timer off, perhaps in only one of the deployments that share the record.
    """
    if timetable.after(timer.consumer.clock.now()) == END_OF_TIME:
        await report(timer.consumer)
    else:
        await _Run(timer, timetable, None).run()


async def report(consumer: IdempotentConsumer[Any]) -> None:
    """Report the state of a timer without running it."""
    if progress := await Progress.read(consumer):
        consumer.hook(progress.event())


class _Run:
    def __init__(self, timer: ScheduledConsumer[Any], timetable: Timetable, firing: Firing | None) -> None:
        self._timer = timer
        self._timetable = timetable
        self._firing = firing
        self._consumer = timer.consumer
        self._clock = timer.consumer.clock
        self._holder = Holder(timer.consumer)
        self._due_until = max(firing.at, firing.due) if firing else self._clock.now()

        self._partitions = Partitions(timer.consumer, timer.for_each)
        self._batches = Batches(
            self._partitions,
            self._clock,
            self._due_until,
            catch_up=timer.catch_up,
            finishes_each_step=timer.finishes_each_step,
            ignores_pauses=firing is not None,
        )
        self._slots = Slots(timer.max_concurrency, self._run_step)
        self.steps = StepRunner(
            timer.consumer,
            self._partitions,
            retention=timer.retention,
            catch_up=timer.catch_up,
            started=self._holder.started,
        )

        self._record: Record | None = None
        self._has_worked = False
        self._vouched_until = self._due_until
        self._results: list[Result] = []
        """The results that are not known to be stored."""

    async def run(self) -> None:
        try:
            while await self._advance():
                results = await self._slots.wait(self._timer.term.total_seconds() / _WRITES_PER_TERM or None)
                self._batches.note(results)
                self._results += results
        finally:
            self._slots.cancel()

        if self._record and self._has_worked:
            self._report(self._record)

    async def _advance(self) -> bool:
        """Write the record, and start the steps that this has entered. Return whether the run goes on."""
        is_busy = bool(self._slots.steps)
        try:
            batch = await self._holder.update(self._next_batch, waits=not is_busy)
        except Exception:
            if not is_busy:
                raise
            return True  # Cancelling a step would leave its call in doubt.

        self._results.clear()
        self._batches.confirm()
        self._has_worked = self._has_worked or bool(batch)
        self._slots.enter(batch)
        return bool(self._slots.steps)

    async def _next_batch(self, record: Record) -> Sequence[Step]:
        """Store the results, and enter the next batch. Return no steps if none can start now."""
        is_newly_read = record is not self._record
        self._record = record
        if not self._has_worked and not await self._start(record):
            return ()

        may_start = self._has_time() and not self._holder.is_excluded(record)
        if not may_start:
            self._results += self._slots.withdraw()

        for result in self._results:
            self._store_result(record, result)
        if self._holder.forget_dead_runs(record) or is_newly_read:
            self._recover_running_steps(record)
            self._batches.forget_plans()

        has_free_slot = may_start and not self._slots.are_full
        chosen = await self._batches.choose(record, self._slots.steps, self._has_time) if has_free_slot else ()
        batch = [self._as_running(record, step) for step in chosen]
        self._partitions.note_left_out(record.head)

        until = self._clock.now() + self._timer.term
        if batch or (may_start and self._slots.are_full):
            self._holder.take(record, until)
        if batch or self._slots.steps:
            self._holder.vouch(record, until, self._firing.named if self._firing else None)
        else:
            self._holder.leave(record)
            _forget_what_is_over(record)

        await record.save()
        self._vouched_until = until
        return batch

    async def _start(self, record: Record) -> bool:
        """Bring the record up to date with the declaration and the firing. Return whether this run may work."""
        head = record.head
        firing = self._firing
        is_new = head.cursor is None
        if head.cursor is None:
            head.cursor = Cursor.starting(self._timetable, self._due_until)
            head.crashed_at = None
            head.lease = None

        head.catches_up = self._timer.catch_up
        if not self._timer.is_held_by_restore:
            head.account = None
        if record.etag:
            self._report(record)
        if self._progress(record).is_held:
            return False

        if firing:
            head.lease = None
            head.runs = {id: run for id, run in head.runs.items() if not firing.shows_end_of(run.fired)}
        elif self._holder.is_excluded(record):
            return False
        if self._timer.is_held_by_restore:
            head.account = self._consumer.store.traits.account

        if (old := head.cursor.timetable) != self._timetable:
            head.cursor.reschedule(self._timetable, self._due_until, firing.named if firing else None)
            head.skipped = {partition: head.cursor.moved_skip(until, old) for partition, until in head.skipped.items()}
        if firing and (firing.is_named or is_new):
            head.cursor.start_at(firing.due)
        if is_new:
            await record.save()  # The firing's time must not be lost if the partitions cannot be listed.

        if firing and self._is_extra(head.cursor, firing):
            await self._batches.add_extra(firing.due)
        await self._partitions.recount(head)
        return True

    def _is_extra(self, cursor: Cursor, firing: Firing) -> bool:
        """Whether to run a time that the cursor has passed, so that its markers decide."""
        if firing.due >= cursor.next or cursor.is_skipped(firing.due):
            return False
        if not self._timer.catch_up and firing.due < self._timetable.latest(self._due_until):
            return False
        if cursor.has_begun(firing.due):
            # With `for_each=`, a partition that was created since then would get a time from before its creation.
            return not self._timer.for_each and self._due_until - firing.due < self._timer.retention
        return firing.is_named and cursor.is_before_start(firing.due)

    def _recover_running_steps(self, record: Record) -> None:
        """Handle the steps that are entered as running, although no live run has them."""
        now = self._clock.now()
        under_way = {(step.partition, step.due) for step in self._slots.steps}

        for step in [step for step in record.steps() if step.state is State.RUNNING]:
            if step.run != self._holder.id:
                if not record.head.vouches_for(step, now):
                    record.replace(step, step.with_cause(State.CRASHED, CRASH).but(run=""))
            elif (step.partition, step.due) not in under_way:  # The response to the commit that entered it was lost.
                record.replace(step, self._as_unstarted(step))

    def _store_result(self, record: Record, result: Result) -> None:
        step = record.find(result.step.partition, result.step.due)
        if step is None:  # An operator has skipped it, or its result is stored already.
            return
        if result.state and not self._is_same_try(step, result.step):
            return

        if result.state in (None, State.REJECTED):
            record.move_on(step, self._last_to_pass(record, step), self._clock.now())
        if result.state is State.REJECTED:
            record.add(step.with_cause(result.state, result.cause).but(holds_up=False, run=""))
        elif result.state in (State.WAITING, State.CRASHED):
            record.replace(step, self._as_unstarted(result.step))
        elif result.state and self._is_superseded(record, step):
            record.move_on(step, self._last_to_pass(record, step), self._clock.now())
        elif result.state:
            record.replace(step, step.with_cause(result.state, result.cause, result.place).but(run=""))

    def _is_superseded(self, record: Record, step: Step) -> bool:
        """Whether a later time has waited while this step was running or crashed, and may replace it now."""
        if self._timer.finishes_each_step or not step.holds_up:
            return False
        return cast(Cursor, record.head.cursor).begun_after(step.due, step.partition) is not None

    def _is_same_try(self, stored: Step, entered: Step) -> bool:
        """Whether the record still waits for this run's result, although another run may have taken it for dead."""
        is_orphan = not stored.run and stored.state in (State.RUNNING, State.CRASHED)
        return stored.tries == entered.tries and (stored.run == self._holder.id or is_orphan)

    def _last_to_pass(self, record: Record, step: Step) -> datetime:
        """Return the time after which a partition continues. Without `catch_up`, only the latest one is left to run."""
        latest = record.head.cursor.latest if record.head.cursor else None
        return step.due if self._timer.catch_up or latest is None else max(step.due, latest - SECOND)

    def _as_running(self, record: Record, step: Step) -> Step:
        retry_at = self._clock.now() + _PAUSES[min(step.tries, len(_PAUSES) - 1)]
        running = step.but(state=State.RUNNING, run=self._holder.id, tries=step.tries + 1, retry_at=retry_at)
        record.replace(step, running)
        return running

    def _as_unstarted(self, step: Step) -> Step:
        """Undo `_as_running`. A step that had a problem keeps it, and is ready at once."""
        problem = State.CRASHED if step.description.code is Code.CRASHED else State.FAILING
        state = problem if step.cause else State.WAITING
        return step.but(state=state, run="", tries=step.tries - 1, retry_at=self._due_until)

    async def _run_step(self, step: Step) -> Result:
        """Run a step that has got a slot, unless it may have been skipped or given to another run meanwhile."""
        record = cast(Record, self._record)
        stored = record.find(step.partition, step.due)
        has_lapsed = self._timer.term and self._clock.now() >= self._vouched_until
        if has_lapsed or not (stored and self._is_same_try(stored, step) and self._has_time()):
            return Result(step, State.WAITING)
        return await self.steps.run(record, step)

    def _has_time(self) -> bool:
        """No step starts in the second half of the invocation, which is left for the running ones."""
        limit = self._consumer.invocation_limit
        return not limit or self._holder.elapsed < limit / 2

    def _progress(self, record: Record) -> Progress:
        now = max(self._clock.now(), self._due_until)
        return Progress(self._consumer.name, record, self._consumer.store.traits.account, now)

    def _report(self, record: Record) -> None:
        if self._firing is None:
            self._consumer.hook(self._progress(record).event())


def _forget_what_is_over(record: Record) -> None:
    head = record.head
    cursor = cast(Cursor, head.cursor)
    cursor.forget_before(min((step.due for step in record.steps()), default=cursor.next))

    latest = cursor.latest
    head.skipped = {partition: until for partition, until in head.skipped.items() if not latest or until >= latest}
