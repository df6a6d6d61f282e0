"""Defines `verify`, which processes a few messages many times, in different orders and with injected faults."""

import asyncio
from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import closing
from dataclasses import dataclass, replace
from datetime import datetime
from typing import Any

from ..idempotency import Reason, Rejected
from .choices import Choices, seeded
from .duplicate_detection import ADVICE, DuplicateDetection
from .effects import FakeEffects
from .execution import Execution, Job
from .invariant import HEADLINE, Invariant, InvariantCheck
from .messages import Input, Message, Request, Tick, unbatched
from .oracle import Oracle, ResultMismatch, ValueMismatch
from .report import Step, Suspicion, Violation, mention, report
from .routing import Envelope
from .sandbox import START, Sandbox
from .shrink import Numbers, shortest
from .unawaited import noticing_unawaited_coroutines

_LABELS = "ABCDEFGHIJKLMNOPQRSTUVWXYZ"
"""The letters that identify the input messages in a failure report.

`verify` therefore accepts at most 26 messages. Reproducing a race rarely takes more than three.
"""
_MAX_SYSTEMATIC = 2_000
"""The maximum number of runs in which `verify` tries the possible races and faults one by one.

This covers every possibility for about ten messages. With more messages, it tries a random sample.
"""
_SHRINK_RUNS = 1_000
"""The maximum number of runs for each of the two stages in which `verify` reduces a failure to a minimal example.

The first stage removes messages. The second removes races and faults.
"""
_RACE_RUNS = 200
"""How many random runs without faults may try to reproduce a failure that was found with a fault."""
_UNUSABLE = (Reason.MALFORMED, Reason.NO_STABLE_KEY, Reason.TOO_LARGE)
_REUSED_ID = (Reason.FINGERPRINT_MISMATCH, Reason.IDENTITY_MISMATCH)

type _Plan = Mapping[str, Mapping[str, Envelope]]
"""The input messages of a run, keyed by their labels in the report, such as `A`.

Each value holds one copy of the message for each function that receives it, under a label such as `A (billing)`.
"""


@dataclass(frozen=True, slots=True)
class Verification:
    """The statistics of a successful `verify`."""

    schedules: int
    """How many times the messages were run, each time with its own order of handler calls and injected faults."""
    faults: Mapping[str, int]
    """How often each kind of fault was injected."""
    outcomes: Mapping[str, int]
    """Delivery counts across all runs, by outcome (such as `Processed`) or rejection reason (such as `Refused`)."""
    warnings: Sequence[str] = ()
    """The likely mistakes that were noticed. Each is also shown as a `LikelyMistakeWarning`."""


async def verify(
    app: Any,
    messages: Iterable[tuple[str, object] | Message | Request | Tick],
    *,
    documents: Iterable[tuple[str, object, object]] = (),
    ignore: Collection[str] = (),
    invariant: Invariant | None = None,
    effects: Mapping[str, object] | None = None,
    dependencies: Mapping[Any, object] | None = None,
    settings: Mapping[str, str] | None = None,
    now: datetime = START,
    schedules: int = 200,
    seed: int = 0,
) -> Verification:
    """Run the app's handlers under duplicates, concurrent delivery, crashes and lost responses.

    Each run follows a schedule: one ordering of the handlers' calls, with the faults to inject. External calls that
    are declared as effects are always faked, so neither they nor the look-ups of their results reach a real service.

    Raises `AssertionError`, with the shortest failing schedule found, in these cases:

    * A handler raises an exception.
    * An effect is repeated, or is made without a matching commit.
    * The documents and published messages could not have resulted from processing each message once, one at a time.
    * An effect was called with arguments that do not fit those documents.
    * Two different published messages have the same id.
    * A task or helper that was not awaited uses the unit of work.
    * The invariant does not hold.

    Likely mistakes, such as a result that no serial order gives, are warnings. They fail a strict app.

    * `app`: the app or blueprint to run.
    * `messages`: 1 to 26 inputs. A tuple stands for `Message(source, body)`.
    * `documents`: a `(container, partition, document)` tuple for each document that exists at the start.
    * `ignore`: names or dotted paths of fields that may differ between runs, such as timestamps.
    * `invariant`: a function or coroutine function that receives the `Run` of each schedule. It fails by raising, or by
      returning a false value other than None.
    * `effects`: fakes for external calls, as for `Harness`.
    * `dependencies`: replacement objects, as for `Harness`.
    * `settings`: values for `app.setting`, by name.
    * `now`: the time at which the virtual clock starts.
    * `schedules`: the number of random schedules to run after those with a single race or fault.
    * `seed`: the seed for the random schedules.
    """
    __tracebackhide__ = True
    inputs = [_input(each) for each in messages]
    if not 0 < len(inputs) <= len(_LABELS):
        raise ValueError(f"verify takes 1 to {len(_LABELS)} messages, but got {len(inputs)}.")
    if isinstance(ignore, str):
        raise TypeError(f"ignore takes a list of field names. Pass ignore=[{ignore!r}].")
    if schedules < 0:
        raise ValueError(f"schedules must be 0 or more, but is {schedules}.")
    if invariant is not None and not callable(invariant):
        raise TypeError(f"invariant takes a function of a Run, not {type(invariant).__name__}.")
    fakes = FakeEffects(effects or {}, repeatable=True)
    sandbox = Sandbox(app, fakes, dependencies, settings, now, documents=list(documents), expire=False)
    labelled = dict(zip(_LABELS, inputs, strict=False))
    plan = {label: dict(_address(sandbox, label, each, now)) for label, each in labelled.items()}
    search = _Search(sandbox, ignore, seed, invariant, plan)

    def describe(failure: _Failure, *, is_shortest: bool) -> str:
        messages = {label: labelled[label] for label in failure.plan}
        return report(failure.violation, messages, failure.steps, seed, is_shortest=is_shortest)

    def warnings() -> tuple[str, ...]:
        return (*search.reports, *(describe(each, is_shortest=False) for each in search.suspicions.values()))

    with closing(sandbox):
        for failure in search.explore(plan, schedules):
            if failure:
                short = await search.shorten(failure)
                also = [f"Also noticed: {each}" for each in warnings() if each not in short.violation.details]
                text = "\n\n".join([describe(short, is_shortest=True), *also])
                raise AssertionError(text) from short.violation.cause
            await asyncio.sleep(0)  # Yield to the event loop, so that the caller's timeout can cancel the search.
    for warning in warnings():
        mention(warning)
    return Verification(search.runs, dict(search.faults), dict(search.outcomes), warnings())


def _input(given: object) -> Input:
    match given:
        case Message() | Request() | Tick():
            return given
        case (str(source), body):
            return Message(source, body)
    raise TypeError(
        f"Each message must be a pair (source, body), a Message, a Request or a Tick, not this {type(given).__name__}."
        " For a subject, an id or properties, use Message."
    )


def _address(sandbox: Sandbox, label: str, sent: Input, now: datetime) -> Iterator[tuple[str, Envelope]]:
    """Yield a copy of the input for each function that receives it, with the label that identifies it in a report.

    A CloudEvents batch is split into its events, because each commits separately. They are delivered in order.
    """
    parts = unbatched(sent)
    for index, part in enumerate(parts):
        envelopes = sandbox.router.address(part, now)
        for each in envelopes:
            receiver = f" ({each.target.name})" if len(envelopes) > 1 else ""
            if len(parts) == 1:
                yield f"{label}{receiver}", each
            else:
                yield f"{label}[{index}]{receiver}", replace(each, lane=each.lane or f"{label}{receiver}")


@dataclass(frozen=True, slots=True)
class _Failure:
    violation: Violation
    plan: _Plan
    schedule: Numbers
    steps: Sequence[Step]
    faults: int

    def improves_on(self, other: "_Failure") -> bool:
        """Return whether this is the same kind of failure as `other`, and no more complex.

        Leaving out a message can cause a different failure, which must not replace the original.
        """
        same = self.violation.headline == other.violation.headline and bool(self.schedule) == bool(other.schedule)
        return same and self._size <= other._size

    @property
    def _size(self) -> tuple[int, int, int]:
        return self.faults, len(self.plan), len(self.steps)


class _Search:
    def __init__(
        self, sandbox: Sandbox, ignore: Collection[str], seed: int, invariant: Invariant | None, plan: _Plan
    ) -> None:
        self.reports: dict[str, None] = {}
        """What the library has reported, at import or in any run."""
        self.suspicions: dict[str, _Failure] = {}
        """The first run that showed each kind of likely mistake, by headline."""
        self.runs = 0
        self.faults: Counter[str] = Counter()
        self.outcomes: Counter[str] = Counter()
        self._sandbox = sandbox
        self._oracle = Oracle(sandbox, ignore)
        self._seed = seed
        self._ignore = ignore
        self._invariant = invariant
        self._whole_plan = plan

    def explore(self, plan: _Plan, schedules: int) -> Iterator[_Failure | None]:
        """Run the messages with no races or faults, then once for each single race or fault, then with random ones.

        Yields each run's failure, or None if it passed.
        """
        plain = Choices()
        yield (failure := self._run(plan, plain))
        if failure:
            return
        departures = [(at, choice) for at, count in enumerate(plain.counts) for choice in range(1, count)]
        if len(departures) > _MAX_SYSTEMATIC:
            departures = sorted(seeded(self._seed).sample(departures, _MAX_SYSTEMATIC))
        for at, choice in departures:
            yield self._run(plan, Choices([0] * at + [choice]))
        for number in range(schedules):
            yield self._run(plan, Choices(random=seeded(self._seed, number)))

    async def shorten(self, best: _Failure) -> _Failure:
        """Simplify a failure by removing messages, and then races and faults, while it still fails in the same way."""
        limit = self._spent + _SHRINK_RUNS
        removable = () if best.violation.headline == HEADLINE else best.plan  # an invariant is about all the messages
        for left_out in [*reversed(list(removable)), None]:
            plan = {label: each for label, each in best.plan.items() if label != left_out}
            for failure in self.explore(plan, 0) if plan else ():
                improved = failure is not None and failure.improves_on(best)
                if failure and improved:
                    best = failure
                if (improved and left_out) or not best.schedule or self._spent > limit:
                    break
                await asyncio.sleep(0)
        for number in range(_RACE_RUNS):
            if not best.faults:
                break
            failure = self._run(best.plan, Choices(random=seeded(self._seed, "race", number), fault_rate=0))
            if failure and failure.improves_on(best):
                best = failure
            await asyncio.sleep(0)
        limit = self._spent + _SHRINK_RUNS

        def fails(_: Numbers, schedule: Numbers) -> bool:
            nonlocal best
            failure = self._run(best.plan, Choices(schedule)) if self._spent < limit else None
            if failure and failure.improves_on(best):
                best = failure
            return best is failure

        shortest((), best.schedule, fails)
        return best

    @property
    def _spent(self) -> int:
        return self.runs + self._oracle.runs

    def _run(self, plan: _Plan, choices: Choices) -> _Failure | None:
        """Run one schedule and return its failure. A suspicion is only noted, unless the app is strict."""
        failure = self._run_once(plan, choices)
        if failure and isinstance(failure.violation, ValueMismatch):
            failure = self._run_once(plan, Choices(choices.short))
        if failure and isinstance(failure.violation, Suspicion) and not self._sandbox.mistakes.strict:
            self.suspicions[failure.violation.headline] = failure
            self._oracle.compares_results &= not isinstance(failure.violation, ResultMismatch)
            return self._run(plan, Choices(choices.short))  # The suspicion has interrupted the other checks.
        return failure

    def _run_once(self, plan: _Plan, choices: Choices) -> _Failure | None:
        self._sandbox.reset()
        execution = Execution(self._sandbox, choices)
        found: Violation | None = None
        try:
            self._check(plan, execution, choices)
        except Violation as violation:
            found = violation
        self.runs += 1
        self.faults += execution.faults
        reported = self._sandbox.take_reports()
        self.reports |= reported
        if reported and self._sandbox.mistakes.strict:  # The handler may have caught the error.
            found = Violation("The app makes a likely mistake.", list(reported), cause=found and found.cause)
        if found:
            return _Failure(found, plan, choices.short, execution.steps, execution.faults.total())
        self.outcomes.update(
            each.reason.value if isinstance(each, Rejected) else type(each).__name__
            for job in execution.jobs
            for each in job.outcomes
        )
        return None

    def _check(self, plan: _Plan, execution: Execution, choices: Choices) -> None:
        sandbox, jobs = self._sandbox, execution.jobs
        is_whole = len(plan) == len(self._whole_plan)
        invariant = InvariantCheck(sandbox, self._invariant) if self._invariant and is_whole else None
        with noticing_unawaited_coroutines():
            for phase in _phases(plan):
                execution.run(phase)
        late_task = sandbox.unawaited.check()
        _check_published(jobs)
        _check_ids(jobs, DuplicateDetection(sandbox.topology, self._ignore))
        _check_usable(jobs)
        if invariant:
            invariant.check(jobs)
        self._oracle.check(execution, undisturbed=not choices.short)
        if late_task and late_task.headline not in self.suspicions:
            raise late_task


def _phases(plan: _Plan) -> Iterator[list[Job]]:
    """Split the input messages into consecutive groups. The messages within a group may run concurrently.

    A timer function that catches up on missed runs commits many times in one invocation. It therefore gets a group of
    its own, after the messages that are listed before it.
    """
    phases: list[list[Job]] = [[]]
    for envelopes in plan.values():
        for label, envelope in envelopes.items():
            job = Job(label, envelope)
            if envelope.target.catches_up:
                phases += [[job], []]
            else:
                phases[-1].append(job)
    times: list[datetime] = []
    for phase in filter(None, phases):
        times += [job.envelope.sent_at for job in phase]
        yield [Job(job.label, replace(job.envelope, sent_at=max(times))) for job in phase]


def _check_published(jobs: Sequence[Job]) -> None:
    """Fail if a subscriber cannot read or identify a message that the app published.

    It is not a failure if the subscriber's handler reads the message and rejects it for a business reason.
    """
    for job in jobs:
        for each in job.outcomes if job.ancestors else ():
            if isinstance(each, Rejected) and each.reason in _REUSED_ID + _UNUSABLE:
                advice = (
                    "Give each published message its own id: omit message_id=, and check the subscriber's identity=."
                    if each.reason in _REUSED_ID
                    else "Make the published message fit the subscriber's message type, partition and limits."
                )
                detail = f"{job.label} ends as {each.reason}: {each.description}"
                raise Violation("The app rejects a message that it published.", [detail], advice)


def _check_ids(jobs: Sequence[Job], detection: DuplicateDetection) -> None:
    """Fail if the broker would drop a published message as a duplicate of a different one.

    A run delivers timers and delayed messages early, so the window is measured between their real times.
    """
    for job in jobs:
        first = (job, *job.ancestors)[-1].envelope
        at = first.input.due if isinstance(first.input, Tick) and first.input.due else first.sent_at
        for message in () if job.delayed else job.published:
            is_dropped = not detection.accepts(message.destination, message.message_id, at, message)
            if is_dropped and (loss := detection.loss(message)):
                raise Violation("A published message is lost.", [loss], ADVICE)


def _check_usable(jobs: Sequence[Job]) -> None:
    """Fail if an input was rejected as invalid before it reached its handler.

    Without this check, a test with a typo in its message would pass without ever running the handler.
    """
    for job in jobs:
        if any(each.reached_handler for each in job.deliveries):
            continue
        causes = [
            f"{each.reason}: {each.description}"
            for each in job.outcomes
            if isinstance(each, Rejected) and each.reason in _UNUSABLE
        ]
        if not job.outcomes and not job.partitions:
            causes += [f"HTTP {each.response.status_code}" for each in job.deliveries if each.response]
        if causes:
            advice = "Correct the message. Use Harness to test how invalid messages are rejected."
            raise Violation("A message never reaches its handler.", [f"{job.label} ends as {causes[0]}"], advice)
