"""The timer transport: a run becomes a message that is identified by its scheduled time (an occurrence).

The host can run a timer twice if an instance dies or loses its lock. After downtime it runs once for all missed times,
and it never retries a failed run. Use `consume` to process one occurrence per run, or `catch_up` for a consumer that
lists its own outstanding occurrences.
"""

from collections.abc import AsyncGenerator, Callable
from contextlib import aclosing
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import assert_never

import azure.functions as func

from ..idempotency import (
    Busy,
    Duplicate,
    IdempotentConsumer,
    Occurrence,
    Outcome,
    Processed,
    Rejected,
    Stale,
    TransientFailure,
)

PATIENCE = 60.0
"""Seconds for which transient failures are retried within a run. The host does not retry a failed run."""
_EARLY = timedelta(seconds=5)
"""How early a run may start and still count for its scheduled time. The host can fire a second early, and clocks
differ. Scheduled times are assumed to be minutes apart."""
_MAX_OCCURRENCES = 1000
"""The most occurrences in one run. They take a few minutes, within the default function timeout of at most 30 minutes
(Microsoft Learn, "Azure Functions scale and hosting")."""
_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)


class NoOccurrence(Exception):
    """The run has no scheduled time: it was started manually, at host start-up, or without a schedule monitor."""


class OccurrenceRejected(Exception):
    """The handler rejected an occurrence. An operator must fix the cause."""


@dataclass(frozen=True, slots=True)
class Every:
    """A fixed-interval schedule. Supplies the scheduled time when the host does not."""

    period: timedelta
    offset: timedelta = timedelta()
    """The offset from midnight UTC; for weekly intervals, from the start of Thursday."""

    def latest(self, now: datetime) -> datetime:
        """The latest scheduled time at or before `now`."""
        return now - (now - _EPOCH - self.offset) % self.period


@dataclass(frozen=True, slots=True)
class TimerConsumer[M]:
    """A consumer and its schedule. Each scheduled time is one message."""

    schedule: str
    """The schedule's name; part of every key."""
    consumer: IdempotentConsumer[M]
    """Processes each occurrence. Parse the delivery with `Occurrence.of`."""
    every: Every | None = None
    """Maps a run without a scheduled time (manual, at start-up, or without a schedule monitor) to the latest scheduled
    time, which is processed unless it already was. If None, such a run raises `NoOccurrence`."""


@dataclass(frozen=True, slots=True)
class CatchUpConsumer[M]:
    """A consumer that processes all outstanding occurrences whenever its timer fires."""

    consumer: IdempotentConsumer[M]
    due: Callable[[datetime], AsyncGenerator[Occurrence]]
    """Yields the unprocessed occurrences up to the given time, oldest first, starting after the last processed one."""


async def consume[M](subscribed: TimerConsumer[M], timer: func.TimerRequest) -> None:
    """Process the run's occurrence. Raises `NoOccurrence`, `OccurrenceRejected` and the consumer's exceptions."""
    consumer = subscribed.consumer
    due = due_in(timer, consumer.clock.now(), subscribed.every)
    # A run is also past due after a crash, so it may have a marker already. Attempt 2 reads the marker first.
    occurrence = Occurrence(subscribed.schedule, due).delivery(attempt=2 if timer.past_due else 1)
    _raise_unless_finished(await consumer.consume(occurrence, patience=PATIENCE))


async def catch_up[M](subscribed: CatchUpConsumer[M]) -> int:
    """Process the outstanding occurrences in order, one commit each, and return their number.

    The first failure ends the run and raises the same exceptions as `consume`. The next run starts with that
    occurrence.
    """
    consumer, done = subscribed.consumer, 0
    async with aclosing(subscribed.due(consumer.clock.now())) as occurrences:
        async for occurrence in occurrences:
            _raise_unless_finished(await consumer.consume(occurrence.delivery(), patience=PATIENCE))
            done += 1
            if done == _MAX_OCCURRENCES:
                break
    return done


def due_in(timer: func.TimerRequest, now: datetime, every: Every | None) -> datetime:
    """Return the scheduled time of a run. Raises `NoOccurrence` if it has none and `every` is None.

    The host passes the status that it stored before the run, so `Next` is the time that is due now (WebJobs extensions,
    `TimerListener.cs`). For an unscheduled run, `Next` is in the future. Without a schedule monitor there is no status.
    """
    match getattr(timer, "schedule_status", None):  # `func.TimerRequest` does not declare this attribute
        case {"Next": str(text)} if (due := _in_utc(text)) <= now + _EARLY:
            return due
    if every is None:
        raise NoOccurrence("This run has no scheduled time. Pass every=Every(...) to map it to the latest one.")
    return every.latest(now + min(_EARLY, every.period / 2))


def _in_utc(text: str) -> datetime:
    """Parse a time. A host in another time zone includes its offset; a time without an offset is UTC."""
    moment = datetime.fromisoformat(text)
    return moment.astimezone(UTC) if moment.tzinfo else moment.replace(tzinfo=UTC)


def _raise_unless_finished(outcome: Outcome) -> None:
    """Raise an exception unless the occurrence is finished."""
    match outcome:
        case Processed() | Duplicate() | Stale():
            return
        case Busy(description=description):
            raise TransientFailure(description)
        case Rejected(reason=reason, description=description):
            raise OccurrenceRejected(f"{reason}: {description}")
        case _:
            assert_never(outcome)
