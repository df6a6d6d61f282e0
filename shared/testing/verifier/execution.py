"""Simulates the concurrent processing of messages, with injected races and faults.

Every delivery pauses when it calls the store, an external service or the broker. A list of integers, the schedule, then
selects what happens next. A 0 continues the delivery that ran last, so a schedule of zeros processes the messages one
at a time. Any other number introduces one race or one fault.

A delayed message races with the others too, so nothing waits for it. Instead, its handler's clock is ahead. Moving the
shared clock would make the other messages' times depend on the schedule.
"""

import asyncio
from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from datetime import timedelta
from enum import StrEnum
from functools import partial
from typing import Any

from ...idempotency import Busy, Doubtful, Duplicate, Outcome, Processed, Reason, Rejected, TransientFailure
from ..calls import INVOCATION, Call, CallKind, Invocation, Partition, RunTimes, from_user_code
from ..fakes.loop import RealIOError
from ..fakes.routing import Envelope
from ..fakes.sandbox import Sandbox
from ..messages import Message, PublishedMessage
from ..report import Step, Violation
from .choices import Choices
from .network import refuse_connections

MAX_JOBS = 100
"""The limit on messages in one run, including published ones. Exceeding it suggests a publishing cycle."""
_MAX_FAULTS = 3
"""The limit on faults in one run. It is above 1 so that a fault can also hit the recovery from an earlier fault."""
_MAX_DELIVERIES = 10
"""Service Bus's default `MaxDeliveryCount`."""
_MAX_STEPS = 20_000
"""The limit on scheduling steps in one run. It stops a handler that polls forever."""
_REDELIVERY_SECONDS = 60.0
"""The delay before a failed message is redelivered. It equals the default lock duration of Service Bus."""
_REPLACE_CLIENT = (
    "verify runs a handler hundreds of times, and would repeat the call. Make a call that changes something through "
    "work.effect(). Mock a call that only reads, as with dependencies=."
)

type Option = Callable[[], None]


class Fault(StrEnum):
    DUPLICATE = "duplicate"
    CRASH_BEFORE = "crash before a call"
    CRASH_AFTER = "crash after a call"
    REQUEST_LOST = "lost request"
    RESPONSE_LOST = "lost response"


_ON_READ = (Fault.CRASH_BEFORE, Fault.REQUEST_LOST)
_ON_WRITE = (*_ON_READ, Fault.CRASH_AFTER, Fault.RESPONSE_LOST)
_FAULTS = {
    CallKind.READ: _ON_READ,
    CallKind.READ_MARKER: _ON_READ,
    CallKind.LOOK_UP: _ON_READ,
    CallKind.COMMIT: _ON_WRITE,
    CallKind.EFFECT: _ON_WRITE,
    CallKind.ACKNOWLEDGE: (Fault.CRASH_BEFORE,),
}
_PHRASES = {
    None: "{}",
    Fault.CRASH_BEFORE: "CRASHES before it {}",
    Fault.CRASH_AFTER: "{}, then CRASHES",
    Fault.REQUEST_LOST: "{}, but the REQUEST IS LOST",
    Fault.RESPONSE_LOST: "{}, but the RESPONSE IS LOST",
}


@dataclass(slots=True, eq=False)
class Job:
    """One message addressed to one consumer, with all its delivery attempts."""

    label: str
    envelope: Envelope
    ancestors: tuple["Job", ...] = ()
    """The chain of messages that led to this one, starting with the message whose handler published it."""
    index: int = 0
    """If a handler published this message, its position among the messages published while handling `ancestors[0]`."""
    delayed: bool = False
    """Whether this message, or one of its ancestors, was published with a delay."""
    ahead: timedelta = timedelta()
    """How far its handler's clock is ahead in every delivery, so that the first one is not early."""
    replayed_times: RunTimes = field(default_factory=dict)
    """In a replay, the `times` of the original job."""
    deliveries: list["Attempt"] = field(default_factory=list)
    published: list[PublishedMessage] = field(default_factory=list)
    last_read: int = 0
    last_commit: int = 0

    @property
    def decided_at(self) -> int:
        """The simulation step at which this message's handler last committed, or last read if it never committed.

        `verify` looks for a sequential order of the messages that gives the same result as the concurrent run. Sorting
        the messages by this step gives the order that is most likely to match.
        """
        return self.last_commit or self.last_read

    @property
    def times(self) -> RunTimes:
        """The `work.origin.at` of the run that committed, or of the last run if none did."""
        latest = {message: at for attempt in self.deliveries for message, at in attempt.times.items()}
        committed = {message: at for attempt in self.deliveries for message, at in attempt.committed_times.items()}
        return latest | committed

    @property
    def outcomes(self) -> list[Outcome]:
        return [outcome for each in self.deliveries for outcome in each.outcomes]

    @property
    def results(self) -> list[Any]:
        """The handler's committed result, once for each delivery that returned it."""
        return [each.result for each in self.outcomes if isinstance(each, Processed | Duplicate)]

    @property
    def partitions(self) -> set[Partition]:
        return {partition for each in self.deliveries for partition in each.partitions}


@dataclass(slots=True, eq=False, kw_only=True)
class Attempt(Invocation):
    """One attempt to deliver a message to a consumer."""

    job: Job
    label: str
    count: int
    """The broker's delivery count."""
    task: asyncio.Task[None] = field(init=False)
    pending: list[tuple[Call, asyncio.Future[Fault | None]]] = field(default_factory=list)
    disturbed: bool = False
    """Whether a fault was injected into one of this delivery's calls."""
    ended: bool = False


class Execution:
    """Delivers messages to the in-memory app, with the order of calls and the faults that `choices` selects.

    If `route` is true, messages that the app publishes are also delivered to its own consumers.
    """

    def __init__(self, sandbox: Sandbox, choices: Choices, *, route: bool = True) -> None:
        self.jobs: list[Job] = []
        self.steps: list[Step] = []
        self.faults: Counter[str] = Counter()
        self._sandbox = sandbox
        self._choices = choices
        self._route = route
        self._phase_start = 0
        self._queued: list[tuple[Job, int]] = []
        """The messages that are waiting to be delivered, each with its delivery count."""
        self._running: list[Attempt] = []
        """The deliveries in progress, starting with the one that ran most recently."""
        self._violation: Violation | None = None
        self._refused_connections: list[RealIOError] = []
        sandbox.gate = self._gate

    def run(self, jobs: Sequence[Job], count: int = 1) -> None:
        """Deliver the messages until all are settled. Raises `Violation` if a handler fails or never finishes.

        `count` is the delivery count with which they first arrive.
        """
        self._phase_start = len(self.jobs)
        for job in jobs:
            self._sandbox.clock.advance_to(job.envelope.sent_at - job.ahead)
            self._enqueue(job, count)
        try:
            for _ in range(_MAX_STEPS):
                if not self._step():
                    return
            raise Violation("The handlers never finish.", [f"They were still running after {_MAX_STEPS} steps."])
        finally:
            for attempt in list(self._running):
                self._kill(attempt)
            self._sandbox.loop.run_until_idle()

    def _step(self) -> bool:
        options: list[Option | None] = [*self._progress()]
        if not options and self._running:
            detail = f"{self._running[0].label} waits for a lock, an event or a thread that never lets it continue."
            raise Violation("The handlers never finish.", [detail])
        faults = self._faults() if self.faults.total() < _MAX_FAULTS else []
        options = [*(options or [None]), *faults]
        option = options[self._choices.pick(len(options), len(faults))]
        if option is None:
            return False
        option()
        self._sandbox.loop.run_until_idle()
        if self._refused_connections:
            error = from_user_code(self._refused_connections[0])
            raise Violation("A handler connects to another machine.", [str(error)], _REPLACE_CLIENT, cause=error)
        if self._violation:
            raise self._violation
        self._collect_published()
        return True

    def _progress(self) -> list[Option]:
        calls: list[Option] = [
            partial(self._resume, attempt, future, None) for attempt in self._running for _, future in attempt.pending
        ]
        deliveries: list[Option] = []
        busy = {attempt.job.envelope.lane for attempt in self._running}
        for entry in self._queued:
            lane = entry[0].envelope.lane
            if lane is None or lane not in busy:
                deliveries.append(partial(self._dequeue, entry))
                busy.add(lane)
        # Do not advance the virtual clock while a call is pending, or while one delivery is retrying and another is
        # queued. The retrying delivery may depend on the queued message, and would time out before that is processed.
        waits = deliveries and any(each.retrying and not each.disturbed for each in self._running)
        timer = self._sandbox.loop.next_timer()
        if calls or waits or timer is None or not self._running:
            return calls + deliveries
        return [partial(self._sandbox.loop.advance_to, timer), *deliveries]

    def _faults(self) -> list[Option]:
        options: list[Option] = [
            partial(self._resume, attempt, future, fault)
            for attempt in self._running
            for call, future in attempt.pending
            for fault in _FAULTS[call.kind]
        ]
        busy = {attempt.job.envelope.lane for attempt in self._running} - {None}
        return options + [
            partial(self._duplicate, job)
            for job in self.jobs[self._phase_start :]
            if job.deliveries and job.envelope.lane not in busy
        ]

    def _enqueue(self, job: Job, count: int = 1) -> None:
        if len(self.jobs) == MAX_JOBS:
            detail = f"There were over {MAX_JOBS}. Look for a handler that receives the messages it causes."
            raise Violation("The handlers keep publishing messages to each other.", [detail])
        self.jobs.append(job)

        # A broker queues a delayed message only when it is due, which decides its place in a session.
        later = (
            position
            for position, (queued, _) in enumerate(self._queued)
            if not queued.deliveries and queued.envelope.sent_at > job.envelope.sent_at
        )
        self._queued.insert(next(later, len(self._queued)), (job, count))

    def _collect_published(self) -> None:
        for attempt, message in self._sandbox.take_published():
            assert isinstance(attempt, Attempt)  # noqa: S101 - an Execution creates only Attempts
            parent = attempt.job
            parent.published.append(message)
            if self._route:
                self._route_published(parent, message)

    def _route_published(self, parent: Job, message: PublishedMessage) -> None:
        ancestors = (parent, *parent.ancestors)
        index = len(parent.published) - 1
        delayed = parent.delayed or message.due is not None
        sent_at = message.due or parent.envelope.sent_at
        ahead = max(sent_at - self._sandbox.clock.now(), parent.ahead)

        for envelope in self._sandbox.router.subscribers(message.as_input(), sent_at):
            # A handler that reschedules itself would run forever, so it gets only the first such message.
            if message.due and any(job.delayed and _handler(job.envelope) == _handler(envelope) for job in ancestors):
                continue
            label = f"{parent.label}.{index + 1} ({envelope.target.name})"
            self._enqueue(Job(label, envelope, ancestors, index, delayed, ahead))

    def _dequeue(self, entry: tuple[Job, int]) -> None:
        self._queued.remove(entry)
        self._deliver(*entry, "is delivered" if entry[1] == 1 else "is redelivered")

    def _duplicate(self, job: Job) -> None:
        self.faults[Fault.DUPLICATE.value] += 1
        self._deliver(job, 1, "arrives as a DUPLICATE")

    def _deliver(self, job: Job, count: int, phrase: str) -> None:
        label = f"{job.label} (copy {len(job.deliveries) + 1})" if job.deliveries else job.label
        attempt = Attempt(job=job, label=label, count=count, ahead=job.ahead, replayed_times=job.replayed_times)
        self.steps.append(Step(label, phrase))
        job.deliveries.append(attempt)
        self._running.insert(0, attempt)
        attempt.task = self._sandbox.loop.create_task(self._serve(attempt))

    async def _serve(self, attempt: Attempt) -> None:
        refuse_connections(self._refused_connections.append)
        await self._sandbox.invoke(attempt.job.envelope, attempt.count, attempt)
        error = attempt.error
        if attempt.ended:
            return
        failed = [each for each in attempt.outcomes if isinstance(each, Rejected) and each.reason is Reason.FAILED]
        if error and not isinstance(error, TransientFailure) and not attempt.disturbed:
            self.steps.append(Step(attempt.label, f"raises {type(error).__name__}"))
            self._violation = Violation.of_exception(error)
        elif failed and attempt.count == 1 and not self._meets_expired_marker(attempt.job):
            # Only these two are rejected as Failed without a retry. The second has the identity of its cause.
            headline = "A handler writes a value that cannot be stored, or publishes a message that cannot run."
            self.steps.append(Step(attempt.label, "is rejected"))
            self._violation = Violation(headline, [failed[0].description])
        elif error or any(isinstance(outcome, Busy) for outcome in attempt.outcomes):
            self.steps.append(Step(attempt.label, f"is abandoned ({type(error).__name__ if error else 'Busy'})"))
            attempt.retrying = True
            await asyncio.sleep(_REDELIVERY_SECONDS)
            self._redeliver(attempt)
        else:
            await self._gate(Call(CallKind.ACKNOWLEDGE, partial(asyncio.sleep, 0), partial(_ending, attempt)))
            self._end(attempt)

    def _meets_expired_marker(self, job: Job) -> bool:
        """Whether a message returns to its publisher so late that it may reuse its identity. No marker expires here."""
        consumer = job.envelope.target.name
        if not job.ancestors or (cause := job.ancestors[0].envelope).target.name != consumer:
            return False
        return self._sandbox.has_expired_markers(consumer, job.envelope.sent_at - cause.sent_at)

    async def _gate(self, call: Call) -> Any:
        attempt = INVOCATION.get()
        if not isinstance(attempt, Attempt) or attempt.ended:
            raise asyncio.CancelledError
        entry = (call, self._sandbox.loop.create_future())
        attempt.pending.append(entry)
        try:
            fault = await entry[1]
        finally:
            attempt.pending.remove(entry)
        step = Step(attempt.label, _PHRASES[fault], call)
        self.steps.append(step)
        if fault not in (Fault.CRASH_BEFORE, Fault.REQUEST_LOST):
            try:
                step.result = await call.execute()
            except Exception as error:
                step.result = error
                if fault is None:
                    raise
            else:
                if call.kind is CallKind.COMMIT:
                    attempt.job.last_commit = len(self.steps)
                elif call.kind is CallKind.READ:
                    attempt.job.last_read = len(self.steps)
        if fault is None:
            return step.result
        if fault in (Fault.CRASH_BEFORE, Fault.CRASH_AFTER):
            self._redeliver(attempt)
            raise asyncio.CancelledError
        raise (Doubtful if call.kind is CallKind.COMMIT else TransientFailure)(f"Simulated fault: {fault}.")

    def _resume(self, attempt: Attempt, future: asyncio.Future[Fault | None], fault: Fault | None) -> None:
        self._running.remove(attempt)
        self._running.insert(0, attempt)
        if fault:
            self.faults[fault.value] += 1
            attempt.disturbed = True
        future.set_result(fault)

    def _redeliver(self, attempt: Attempt) -> None:
        if attempt.ended:
            return
        self._kill(attempt)
        if attempt.count == _MAX_DELIVERIES:
            detail = f"{attempt.job.label} failed in {_MAX_DELIVERIES} deliveries: {attempt.error or 'Busy'}"
            self._violation = Violation("A message is never processed.", [detail], cause=attempt.error)
        in_front = attempt.job.envelope.lane is not None or not attempt.retrying
        self._queued.insert(0 if in_front else len(self._queued), (attempt.job, attempt.count + 1))

    def _kill(self, attempt: Attempt) -> None:
        self._end(attempt)
        attempt.task.cancel()

    def _end(self, attempt: Attempt) -> None:
        attempt.ended = True
        self._running.remove(attempt)
        for _, future in attempt.pending:
            future.cancel()


def _handler(envelope: Envelope) -> tuple[str, str | None]:
    """Identify the handler of a message by its consumer and subject."""
    return envelope.target.name, envelope.input.subject if isinstance(envelope.input, Message) else None


def _ending(attempt: Attempt) -> str:
    names = [
        f"Rejected ({each.reason}: {each.description})" if isinstance(each, Rejected) else type(each).__name__
        for each in attempt.outcomes
    ]
    status = [f"HTTP {attempt.response.status_code}"] if attempt.response else []
    return "ends as " + ", ".join(names + status) if names or status else "ends"
