"""Timers: a run of a schedule becomes a message whose identity is the time that was due.

The host runs a timer twice where an instance dies or loses its lock, runs it once for all that was missed in a
downtime, and never repeats a run that failed. So either a run is one message (`consume`), or the timer only wakes a
consumer that knows by itself what is due and not done (`catch_up`).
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
"""Seconds for which something transient is waited out inside a run: nobody delivers again what a timer has given up."""
_EARLY = timedelta(seconds=5)
"""The host may fire a second early, and clocks differ. Schedules are minutes apart."""
_MOST = 1000
"""Done in one run: some minutes of work, and a function has half an hour at most by default (Microsoft Learn, "Azure
Functions scale and hosting")."""
_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)


class NoOccurrence(Exception):
    """The run has no scheduled time: it was started manually, at host start-up, or without a schedule monitor."""


class OccurrenceRejected(Exception):
    """The handler rejected an occurrence. An operator must fix the cause."""


@dataclass(frozen=True, slots=True)
class Every:
    """A fixed-interval schedule. Supplies the scheduled time when the host does not."""

    period: timedelta
    """The interval."""
    offset: timedelta = timedelta()
    """The offset from midnight UTC; for weekly intervals, from the start of Thursday."""

    def latest(self, now: datetime) -> datetime:
        """The latest scheduled time at or before `now`."""
        return now - (now - _EPOCH - self.offset) % self.period


@dataclass(frozen=True, slots=True)
class TimerConsumer[M]:
    """A consumer and the schedule that it runs by: each time that is due is one message."""

    schedule: str
    """The schedule's name; part of every key."""
    consumer: IdempotentConsumer[M]
    """What happens at each time. `Occurrence.of` tells which it is."""
    every: Every | None = None
    """What a run by hand, at the start of the host, or without a monitor is taken for: the last time that was due, done
    if it was not. None refuses such runs."""


@dataclass(frozen=True, slots=True)
class CatchUpConsumer[M]:
    """A consumer that processes all outstanding occurrences whenever its timer fires."""

    consumer: IdempotentConsumer[M]
    """What happens with each thing that is due."""
    due: Callable[[datetime], AsyncGenerator[Occurrence]]
    """What is due by a moment and not done, oldest first. It begins behind the last that was recorded as done."""


async def consume[M](subscribed: TimerConsumer[M], timer: func.TimerRequest) -> None:
    """Process the time that is due. Raises `NoOccurrence`, `OccurrenceRejected`, and what the consumer raises."""
    consumer = subscribed.consumer
    due = due_in(timer, consumer.clock.now(), subscribed.every)
    # Past due after a crash as well: then it may have been done.
    occurrence = Occurrence(subscribed.schedule, due).delivery(attempt=2 if timer.past_due else 1)
    _check(await consumer.consume(occurrence, patience=PATIENCE))


async def catch_up[M](subscribed: CatchUpConsumer[M]) -> int:
    """Process the outstanding occurrences in order, one commit each. Returns their number.

    The first that fails ends the run, and is raised as by `consume`: the next run goes on with it.
    """
    consumer, done = subscribed.consumer, 0
    async with aclosing(subscribed.due(consumer.clock.now())) as occurrences:
        async for occurrence in occurrences:
            _check(await consumer.consume(occurrence.delivery(), patience=PATIENCE))
            done += 1
            if done == _MOST:
                break
    return done


def due_in(timer: func.TimerRequest, now: datetime, every: Every | None) -> datetime:
    """The time that a run is for. Raises `NoOccurrence` for none.

    The host hands over the status that was stored before the run, so its `Next` is the time that is due now (WebJobs
    extensions, `TimerListener.cs`). It lies ahead for runs that no schedule caused; without a monitor there is none.
    """
    match getattr(timer, "schedule_status", None):  # not declared by the abstract class that triggers are typed with
        case {"Next": str(text)} if (due := _in_utc(text)) <= now + _EARLY:
            return due
    if every is None:
        raise NoOccurrence("This run has no scheduled time. Pass every=Every(...) to map it to the latest one.")
    return every.latest(now + min(_EARLY, every.period / 2))


def _in_utc(text: str) -> datetime:
    """A host that keeps another zone writes its offset; one without is UTC."""
    moment = datetime.fromisoformat(text)
    return moment.astimezone(UTC) if moment.tzinfo else moment.replace(tzinfo=UTC)


def _check(outcome: Outcome) -> None:
    """Return where it is done."""
    match outcome:
        case Processed() | Duplicate() | Stale():
            return
        case Busy(description=description):
            raise TransientFailure(description)
        case Rejected(reason=reason, description=description):
            raise OccurrenceRejected(f"{reason}: {description}")
        case _:
            assert_never(outcome)
