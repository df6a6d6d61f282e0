"""Runs the occurrences that a timer's `due=` yields, as far as they fit into one invocation.

At `functionTimeout` the host kills the worker, which leaves a running external call in doubt. The deadline of the
handlers cannot prevent that, because it neither cancels a call nor applies to a duplicate. So before each step and
each call, a run estimates from the earlier ones whether there is time for another.

A run that has done 1,000 steps may return with work left, because that is how a long catch-up proceeds. Until then it
uses all its time, and fails if that is not enough.
"""

from collections.abc import AsyncGenerator, Callable, Collection, Iterator
from contextlib import aclosing, contextmanager, nullcontext, suppress
from dataclasses import dataclass
from datetime import datetime
from enum import Enum, auto
from functools import partial
from typing import Any

from ..idempotency import (
    DeduplicationKey,
    Delivery,
    DeliveryEnded,
    Duplicate,
    IdempotentConsumer,
    Occurrence,
    Outcome,
    Processed,
    TransientFailure,
)
from ..idempotency.database.partition_key import PartitionKey
from ..idempotency.effects.scope import around_calls
from ..idempotency.errors import RunTooLong
from .firing import RETRY_BUDGET, raise_unless_finished
from .lease import Holder
from .record import Record, partition_name

_ENOUGH_STEPS = 1_000
_USABLE_SHARE = 0.8
"""Further steps must be expected to end within this part of the time. The rest is for an unusually slow last one."""
_USABLE_WITHOUT_DEADLINE = 30.0
"""The seconds that replace that part if the function's timeout is unknown. It may be as short as a minute."""
_MAX_STEPS = 100_000
"""Ends a run whose `due=` never stops yielding, even if the function's timeout is turned off."""
_MAX_STEPS_WITHOUT_DEADLINE = 10_000
"""Ends such a run within seconds under `Harness`, whose clock does not advance."""


@dataclass(frozen=True, slots=True)
class CatchUpConsumer[M]:
    """A timer's consumer that, on each run, processes the occurrences that `due` yields."""

    consumer: IdempotentConsumer[M]
    due: Callable[[datetime], AsyncGenerator[Occurrence]]
    """Yields the scheduled times (occurrences) after the last processed one and up to the given time, oldest first."""
    timers: Collection[str] = ()
    """If it has `partition=`, the names of the timers in its container."""


async def run_recorded[M](subscribed: CatchUpConsumer[M]) -> None:
    """Call `catch_up`, and note its start and end in the timer's record, so that a crash shows."""
    holder = Holder(subscribed.consumer)
    is_recorded = False
    with suppress(TransientFailure):  # The run does not depend on the record, and may have nothing to do.
        await holder.update(partial(_record_start, holder), waits=False)
        is_recorded = True

    async def record_end() -> None:
        with suppress(TransientFailure):
            await holder.update(partial(_record_end, holder), waits=is_recorded)

    try:
        await catch_up(subscribed, started=holder.started)
    except Exception:  # A cancelled run has not ended, so `finally` would not do.
        await record_end()
        raise
    await record_end()


async def _record_start(holder: Holder, record: Record) -> None:
    head = record.head
    if head.lease and not holder.holds(record):
        head.crashed_at = head.crashed_at or head.lease.started

    head.cursor = None  # If the timer has had no `due=` before, its place is not kept current any more.
    head.begun = head.total = 0
    head.left_out = None
    head.runs = {}
    holder.take(record)
    await record.save()


async def _record_end(holder: Holder, record: Record) -> None:
    record.head.crashed_at = None
    if holder.holds(record):
        record.head.lease = None
    await record.save()


async def catch_up[M](subscribed: CatchUpConsumer[M], *, started: float | None = None) -> int:
    """Process the outstanding scheduled times in order, with one commit each, and return how many were processed.

    The first failure ends the run and is raised, as is `OccurrenceRejected` for a rejection. If time is short, the run
    reports the next occurrence to the consumer's hook as failed. It then returns if it has processed at least 1,000,
    and otherwise raises `TransientFailure`. `started` is the invocation's start on the clock's monotonic scale.
    """
    consumer = subscribed.consumer
    run = _TimerRun(consumer, consumer.clock.monotonic() if started is None else started)
    library_partitions = _LibraryPartitions(consumer, subscribed.timers)

    with around_calls(run.timing_call) if consumer.invocation_limit else nullcontext():
        async with aclosing(subscribed.due(consumer.clock.now())) as occurrences:
            async for occurrence in occurrences:
                if await library_partitions.include(occurrence):
                    continue
                outcome = await run.process(occurrence.delivery(), RETRY_BUDGET)
                if outcome is None:
                    break
                raise_unless_finished(outcome)
    return run.done


class _LibraryPartitions:
    """The partitions that exist only for a timer's record. A `due=` that queries all partition keys yields them too."""

    def __init__(self, consumer: IdempotentConsumer[Any], timers: Collection[str]) -> None:
        self._consumer = consumer
        self._key = PartitionKey.parse(consumer.store.partition_property)
        self._names = [partition_name(self._key, timer) for timer in timers]
        self._is_empty: dict[str, bool] = {}

    async def include(self, occurrence: Occurrence) -> bool:
        """Whether the occurrence's step names a timer's partition, and that has no business document."""
        named = [self._key.placeholder(name) for name in self._names if name in occurrence.step]
        if not named:
            return False

        delivery = occurrence.delivery()
        try:
            partition = self._key.text(self._consumer.handler_for(delivery).partition(delivery))
        except Exception:  # noqa: BLE001 - the consumer meets the same error, and reports it
            return False

        if partition in named and partition not in self._is_empty:
            self._is_empty[partition] = not await self._consumer.store.find(partition, {}, limit=1)
        return self._is_empty.get(partition, False)


class _Decision(Enum):
    START = auto()
    RETURN = auto()
    FAIL = auto()


class _TimerRun[M]:
    def __init__(self, consumer: IdempotentConsumer[M], started: float) -> None:
        self.done = 0
        """The steps that have had an outcome, including duplicates."""
        self._processed = 0
        self._may_be_finished = True
        """Whether an earlier run may have finished the next step, as at the start and after a duplicate."""
        self._consumer = consumer
        self._clock = consumer.clock
        self._started = started
        self._limit = consumer.invocation_limit
        self._usable = _USABLE_SHARE * self._limit if self._limit else _USABLE_WITHOUT_DEADLINE
        self._step_began: float | None = None
        self._step_should_fit = False
        self._longest_step = 0.0
        """The seconds from one occurrence to the next, which include the time that `due=` takes."""
        self._longest_calls: dict[str, float] = {}
        """The seconds of each effect's longest call."""

    async def process(self, delivery: Delivery, retry_budget: float) -> Outcome | None:
        """Return the step's outcome, or None if the run must return without it. That has then been reported."""
        self._note_step()
        decision = self._decide()
        if decision is not _Decision.START:
            self._report_unstarted(delivery)
            if decision is _Decision.FAIL:
                raise self._too_long()
            return None

        if self._may_be_finished:
            # Running the handlers of finished steps again could use up the time of every later run.
            self._consumer.duplicate_rate.expect_duplicate()

        try:
            outcome = await self._consumer.consume(delivery, retry_budget=retry_budget, started=self._started)
        except TransientFailure:
            if self._limit and self.done >= _ENOUGH_STEPS and self._elapsed() >= self._usable:
                return None  # The time ran out within this step.
            raise

        self.done += 1
        self._may_be_finished = isinstance(outcome, Duplicate)
        self._processed += isinstance(outcome, Processed)
        return outcome

    def _decide(self) -> _Decision:
        """Decide whether the next step starts."""
        if self.done < _ENOUGH_STEPS:
            # This step may be quicker than the earlier ones. `timing_call` refuses a call that does not fit.
            return _Decision.START if self._has_time_for(0) else _Decision.FAIL

        most_steps = _MAX_STEPS if self._limit else _MAX_STEPS_WITHOUT_DEADLINE
        has_room = self.done < most_steps and self._elapsed() + self._longest_step < self._usable
        return _Decision.START if has_room else _Decision.RETURN

    def _has_time_for(self, seconds: float) -> bool:
        return not self._limit or self._elapsed() + seconds < self._limit

    def _elapsed(self) -> float:
        return self._clock.monotonic() - self._started

    def _note_step(self) -> None:
        now = self._clock.monotonic()
        if self._step_began is not None:
            self._longest_step = max(self._longest_step, now - self._step_began)
        self._step_began = now

        # The first step is no measure, because an earlier run may have made some of its calls.
        self._step_should_fit = self._processed > 1 and self._has_time_for(self._longest_step)

    @contextmanager
    def timing_call(self, effect: str) -> Iterator[None]:
        """Measure a call. In a step that may not fit, refuse the call if it could outlast the invocation."""
        longest = self._longest_calls.get(effect, 0.0)
        if not (self._step_should_fit or self._has_time_for(longest)):
            raise self._too_long()

        began = self._clock.monotonic()
        try:
            yield
        finally:
            self._longest_calls[effect] = max(longest, self._clock.monotonic() - began)

    def _too_long(self) -> RunTooLong:
        more_time = ", or raise functionTimeout" if self._limit else ""
        return RunTooLong(
            f"The run stopped after {self.done:,} occurrences. The rest run only if due= yields them again. "
            f"Let it skip processed ones and fire the timer more often{more_time}."
        )

    def _report_unstarted(self, delivery: Delivery) -> None:
        """Report the step as failed, which `status` and the alert `failing-messages` read in the log."""
        consumer = self._consumer
        # By the key, a later run knows that it must log this step's success.
        key = DeduplicationKey.of(consumer.name, delivery.source, consumer.identity_of(delivery))
        ended = DeliveryEnded(
            consumer=consumer.name, delivery=delivery, key=key.digest, outcome=None, error=self._too_long(), seconds=0
        )
        consumer.hook(ended)
