"""Chooses the steps that a run enters next, and moves the cursor past them.

The order is:

1. The steps that an earlier run had no time for, so that a timer that is behind starves no partition.
2. New times, so that no number of failing partitions delays the others.
3. The steps that have waited behind another, then the retries, and last those that may hang or end the worker.
"""

from bisect import bisect_right
from collections import deque
from collections.abc import Callable, Iterable, Sequence
from datetime import datetime
from itertools import batched
from typing import cast

from ..idempotency.clock import Clock
from ..idempotency.diagnostics.description import Code
from .cursor import Cursor
from .partitions import Partitions
from .record import Record, State, Step
from .slots import Result

_BATCH = 100
_IRREPLACEABLE = (State.RUNNING, State.CRASHED)


class Batches:
    """The work of one run, which covers the times up to `due_until`."""

    def __init__(
        self,
        partitions: Partitions,
        clock: Clock,
        due_until: datetime,
        *,
        catch_up: bool,
        finishes_each_step: bool,
        ignores_pauses: bool,
    ) -> None:
        self._partitions = partitions
        self._clock = clock
        self._due_until = due_until
        self._catch_up = catch_up
        self._finishes_each_step = finishes_each_step
        self._ignores_pauses = ignores_pauses

        self._tried: set[tuple[str, datetime]] = set()
        """The steps that have had their try in this run, and are still unfinished."""
        self._left_over: deque[Sequence[Step]] | None = None
        self._retries: deque[Sequence[Step]] = deque()
        self._extra: deque[tuple[datetime, Sequence[str]]] = deque()
        self._is_entering_extra = False

    async def add_extra(self, due: datetime) -> None:
        """Run this time in every partition, although the cursor has passed it."""
        self._extra = deque((due, some) for some in batched(await self._partitions.all(), _BATCH))

    def note(self, results: Iterable[Result]) -> None:
        unfinished = (result.step for result in results if result.state not in (None, State.WAITING))
        self._tried.update((step.partition, step.due) for step in unfinished)

    def confirm(self) -> None:
        """Note that the latest batch has been stored."""
        if self._is_entering_extra:
            self._extra.popleft()
        self._is_entering_extra = False

    def forget_plans(self) -> None:
        """Call this whenever the record has changed in another way than by this run's batches and results."""
        self._left_over = None
        self._retries.clear()
        self._is_entering_extra = False

    async def choose(self, record: Record, under_way: Sequence[Step], has_time: Callable[[], bool]) -> Sequence[Step]:
        """Return the next batch, whose steps are in the record. Return none if no step can start now."""
        if any(step.description.code is Code.CRASHED for step in under_way):
            return ()

        cursor = cast(Cursor, record.head.cursor)
        # List them before any step starts, because a run cannot vouch for its steps while it waits for the list.
        partitions = await self._partitions.all() if cursor.next <= self._due_until else ()

        if self._left_over is None:
            self._left_over = _planned(record, filter(self._is_left_over, record.steps()), under_way)
        if self._left_over:
            return self._left_over.popleft()

        while has_time() and cursor.next <= self._due_until:
            if batch := self._begin(record, cursor, partitions):
                return batch

        while self._extra:
            if batch := self._enter_extra(record, *self._extra[0]):
                self._is_entering_extra = True
                return batch
            self._extra.popleft()

        self._retries = self._retries or _planned(record, filter(self._is_ready, record.steps()), under_way)
        if not self._retries or (under_way and self._retries[0][0].state is State.CRASHED):
            return ()
        return self._retries.popleft()

    def _begin(self, record: Record, cursor: Cursor, partitions: Sequence[str]) -> Sequence[Step]:
        """Begin the cursor's time in some more partitions, and return the steps that need not wait."""
        if not self._catch_up:
            cursor.pass_missed_times(self._due_until)

        due = cursor.next
        start = 0 if cursor.after is None else bisect_right(partitions, cursor.after)
        chosen = partitions[start : start + _BATCH]
        record.head.begun = start + len(chosen)
        record.head.total = len(partitions)
        cursor.begin(chosen[-1] if chosen else None, is_complete=record.head.begun == len(partitions))

        now = self._clock.now()
        steps = [
            Step(partition=partition, due=due, began=now, retry_at=now)
            for partition in chosen
            if not (self._must_wait(record, partition) or _is_skipped(record, partition, due))
        ]
        replaced = [] if self._catch_up else [old for step in steps for old in record.steps_in(step.partition)]

        for step in steps:
            record.add(step)
        for old in replaced:
            if old.due < due and (old.state is State.REJECTED or not self._finishes_each_step):
                record.replace(old, None)
        return steps

    def _must_wait(self, record: Record, partition: str) -> bool:
        """A newer time replaces an unfinished one only if nothing is lost, and no external call can be repeated.

        It never replaces a step that is running, or a crashed one, which must run alone.
        """
        steps = record.steps_in(partition)
        return any(step.holds_up and (self._finishes_each_step or step.state in _IRREPLACEABLE) for step in steps)

    def _enter_extra(self, record: Record, due: datetime, partitions: Sequence[str]) -> Sequence[Step]:
        now = self._clock.now()
        steps = [
            Step(partition=partition, due=due, began=now, retry_at=now, tries=1, holds_up=False)
            for partition in partitions
            if not _is_skipped(record, partition, due)
            and not any(step.due == due or (step.holds_up and step.due < due) for step in record.steps_in(partition))
        ]
        for step in steps:
            record.add(step)
        return steps

    def _is_left_over(self, step: Step) -> bool:
        return self._catch_up and step.state is State.WAITING and not step.tries and step.retry_at < self._due_until

    def _is_ready(self, step: Step) -> bool:
        if (step.partition, step.due) in self._tried:
            return False
        if step.state in (State.FAILING, State.CRASHED):
            return self._ignores_pauses or step.retry_at <= self._due_until
        return step.state is State.WAITING


def _planned(record: Record, ready: Iterable[Step], under_way: Sequence[Step]) -> deque[Sequence[Step]]:
    """Return batches with each idle partition's oldest step. Within a rank, those that have waited longest come first.

    A batch has one rank, and stays within one page of the record. A step that may have ended a worker runs alone.
    """
    busy = {step.partition for step in under_way}
    oldest: dict[str, Step] = {}
    for step in sorted(ready, key=lambda step: step.due):
        if step.partition not in busy:
            oldest.setdefault(step.partition, step)

    groups: dict[tuple[int, int], list[Step]] = {}
    batches: list[Sequence[Step]] = []
    for step in sorted(oldest.values(), key=lambda step: step.retry_at):
        if step.state is State.CRASHED:
            batches.append([step])
        else:
            groups.setdefault((_rank(step), record.page_of(step)), []).append(step)
    batches += [batch for steps in groups.values() for batch in batched(steps, _BATCH)]

    return deque(sorted(batches, key=lambda batch: (_rank(batch[0]), batch[0].retry_at)))


def _rank(step: Step) -> int:
    """A first crash may have been another step's, but a later one has interrupted this step when it ran alone."""
    if step.state is State.WAITING:
        return 0
    if step.state is State.CRASHED and step.tries > 1:
        return 3
    return 2 if step.description.code is Code.TIMED_OUT else 1


def _is_skipped(record: Record, partition: str, due: datetime) -> bool:
    return partition in record.head.skipped and due <= record.head.skipped[partition]
