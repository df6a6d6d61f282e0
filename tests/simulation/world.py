"""One run of a plan under a schedule.

Everything runs until it waits: for a store call, a sleep or a settlement. Then the schedule picks what happens next:
one of these goes on, a copy is delivered, a commit that was on its way lands, or something goes wrong. Option 0 is
always what has waited longest, so that without any numbers everything goes on in turn and comes to an end.
"""

import asyncio
from collections import Counter
from collections.abc import Callable, Sequence
from contextlib import suppress
from itertools import count
from typing import Any, NamedTuple

from shared.idempotency import (
    Busy,
    CommitConflict,
    IdempotentConsumer,
    Reason,
    Refused,
    Rejected,
    TransientFailure,
    reconcile,
)
from shared.idempotency.documents.fence_document import FENCE
from shared.idempotency.documents.merging import UNCOMMITTED
from shared.idempotency.errors import Released
from shared.testing.verifier.choices import Choices
from tests.support.watched_loop import WatchedLoop

from . import faults
from .broker import Broker, Copy
from .database import Database, Outage, Time
from .oracle import Oracle, Violation, calls_in
from .order import Order
from .outbox import Outbox
from .payments import Payments
from .plan import LOCK, WINDOW, Plan, Provider
from .process import CALL, Call, Point, Process
from .steps import BEEN_HERE, HANG, IDS, PAY

MOST_STEPS = 3_000
"""More than the longest run there is that comes to an end."""
_BEYOND_THE_WINDOW = WINDOW + 120.0
"""Seconds, more than two clocks differ."""
_BEFORE_BUGS_COME_AGAIN = 900.0
"""Seconds until what a programming error has ended is delivered again: a message is held for an hour in all."""
_BEFORE_THE_BUSY_COME_AGAIN = 15.0
"""Seconds until a message is delivered again that another worker had claimed."""
_OUTAGE_REQUESTS = 10
"""An outage lasts until this many requests to the database have failed."""

type Option = tuple[str, Callable[..., None], Any]
"""What may happen next: its name, what does it, and to what."""


class Delivering(NamedTuple):
    """A process that is free for a copy that waits."""

    process: Process
    position: int
    first: Copy

    def __str__(self) -> str:
        return f"{self.process}: {self.first}"


class World:
    """The workers, the broker and the database of one run."""

    def __init__(self, plan: Plan, choices: Choices, *, tell: bool = False) -> None:
        """`tell`: whether to keep a script of what happens."""
        self.plan = plan
        self.told: Counter[str] = Counter()
        """What occurred, by name: a search that explores nothing must not look like success."""
        self.script: list[str] = []
        """What happened, in order."""
        self.time = Time()
        self.database = Database(self.time)
        self.broker = Broker(plan.queue.max_deliveries if plan.queue else None)
        self.late: list[Point] = []
        """Commits on their way whose callers have been told otherwise, or are dead."""
        self.payments = Payments(plan.provider or Provider(honours_keys=True, can_be_asked=True), self.database)
        self.order = Order(plan, self.told)
        self.oracle = Oracle(plan, self.database, self.told, self.payments.declined, self.order.overtaken)
        self.processes = [self._process(number) for number in range(len(plan.skews))]
        self.choices = choices
        self._tell = tell
        self._loop = WatchedLoop()
        self.outbox = Outbox(self.database, self.time, self._loop, self.told, immediate=plan.immediate)
        self._points: list[Point] = []
        self._resting: list[list[Copy]] = []
        """What was given back because another worker had claimed it."""
        self._released: list[Call] = []
        """The calls whose copies come back when their locks expire."""
        self._outage_requests = 0
        self._started_in_outage: list[Call] = []
        self._ended: list[Call] = []
        self._numbers = count()
        self._faults = plan.faults
        self._window_open = plan.window
        self._looks_for_claims = 2 if plan.provider else 0
        self._been_here: set[str] = set()
        self._ids: dict[str, str] = {}

    def run(self) -> None:
        """Until all messages have ended. Raises `Violation`."""
        self._send_all()
        try:
            self._run()
        finally:
            for process in self.processes:
                self._kill(process)
            self._loop.run_until_idle()
            self.outbox.end()
        self._loop.require_retrieved(Violation)

    def _run(self) -> None:
        for _ in range(MOST_STEPS):
            self._loop.run_until_idle()
            self._forget_cancelled()
            while self._ended:
                self._check_end(self._ended.pop(0))
            if self.plan.is_contended:
                self._check_waits()
            plain = self._plain_options()
            if not plain:
                if stuck := [call for process in self.processes for call in process.calls]:
                    raise Violation(f"{stuck[0]} waits for nothing the simulation knows: {stuck[0].task}")
                if self.outbox.sweep():
                    continue
                if not self._window_open:
                    self.outbox.finished()
                    self.payments.finished()
                    return self.oracle.finished(self.broker.sent)
                self._close_window()
                continue
            wrong = self._fault_options() if self._faults and not self._outage_requests else []
            choice = self.choices.pick(len(plain) + len(wrong), len(wrong))
            if choice < len(plain):
                name, act, subject = plain[choice]
            else:
                name, act, subject = wrong[choice - len(plain)]
                self._faults -= 1
                self.told[f"fault: {name}"] += 1
            if self._tell:
                self.script.append(f"{name} {subject}")
            act(subject)
        raise Violation(f"there is no end after {MOST_STEPS} steps")

    def _check_end(self, call: Call) -> None:
        self.oracle.ended(call)
        if call in self._started_in_outage:
            self.told["outage: lasts for a whole call"] += 1
            has_failed = any(isinstance(each, Rejected) and each.reason is Reason.FAILED for each in call.outcomes)
            if has_failed or isinstance(call.error, Released):
                raise Violation(f"{call} was released or rejected during an outage")

    def _check_waits(self) -> None:
        """A call may wait for a commit or a timer, but never without a limit for another call's handler."""
        if self._loop.next_timer() is None:
            waiting = {point.call for point in self._points}
            committing = {point.call.process for point in self._points if _is_part_of_commit(point)}
            for process in self.processes:
                if process not in committing and (held := [call for call in process.calls if call not in waiting]):
                    raise Violation(f"{held[0]} waits for another call without a time limit")

    def _plain_options(self) -> list[Option]:
        options: list[Option] = []
        if self.broker.waiting:
            for process in self.processes:
                if len(process.calls) < self.plan.slots:
                    for position in range(min(2, len(self.broker.waiting))):
                        options.append(
                            ("deliver to", self._deliver, Delivering(process, position, self.broker.waiting[position]))
                        )
        options += [("go on:", self.go, point) for point in self._points]
        options += [("lands:", self._land, point) for point in self.late]
        options += [("come again:", self._come_again, copies) for copies in self._resting[:1]]
        options += [("the lock expires:", self._lock_expires, call) for call in self._released[:1]]
        if any(point.kind == "hang" for point in self._points) and (due := self._loop.next_timer()) is not None:
            options.append(("seconds pass until a timer is due:", self.advance_loop, due - self._loop.time()))
        if self._looks_for_claims:
            options.append(("look for claims:", self._look_for_claims, self.processes[0]))
        return options + self.outbox.options()

    def _fault_options(self) -> list[Option]:
        return [
            (fault.name, lambda point, fault=fault: fault.happen(self, point), point)  # type: ignore[misc]
            for point in self._points
            for fault in faults.AT[point.kind]
            if fault.possible(self, point)
        ] + self.outbox.faults()

    def _process(self, number: int) -> Process:
        process = Process(number, self.plan.skews[number], self.time, self._wait, self.told, self.plan.provider)
        process.on_run = self.oracle.runs
        if self.plan.bookmarks:
            process.latest_bookmark = process.ask_for_bookmark
        if self.plan.immediate:
            process.dispatch = lambda entries: self.outbox.dispatch(number, entries)
        return process

    def _wait(self, point: Point) -> None:
        if point.kind == "settle":
            point.call.is_running = False
            self._ended.append(point.call)
        self._points.append(point)

    def _forget_cancelled(self) -> None:
        """Nobody waits at these any more; a charge or a commit may be on its way all the same."""
        if cancelled := [point for point in self._points if point.future.cancelled()]:
            self._points = [point for point in self._points if point not in cancelled]
            self.late += [each for each in cancelled if each.kind == "charge"]
            for point in cancelled:
                if point.kind == "commit" and self.plan.is_contended:
                    if not point.call.is_cancelled or calls_in(point.operations) - {point.call.number}:
                        raise Violation(f"a cancellation has ended another call's commit: {point}")
                    self.late += [point] * self.choices.pick(2)

    def _send_all(self) -> None:
        for message in self.plan.sends:
            self.broker.send(message, self.plan.consumers)

    def _deliver(self, delivering: Delivering) -> None:
        process = delivering.process
        copies = self.broker.take(delivering.position)
        deliveries = [copy.message.delivery(copy.attempt) for copy in copies]
        call = Call(process, copies, deliveries, next(self._numbers), self.time.seconds)
        process.calls.append(call)
        self.oracle.started(call)
        if self._outage_requests:
            self._started_in_outage.append(call)
        running = [each for each in process.calls if each.is_running]
        for each in running:
            each.was_busy |= 2 * len(running) >= self.plan.slots
        call.task = self._loop.create_task(self._serve(call))

    async def _serve(self, call: Call) -> None:
        CALL.set(call)
        BEEN_HERE.set(self._been_here)
        IDS.set(self._ids)
        PAY.set(call.process.charge)
        HANG.set(call.process.hang)
        consumer, retry_budget = call.process.consumer(call.consumer), self.plan.retry_budget
        if self.plan.starts_in_turns and not consumer._process_state.turns._queues:
            consumer._process_state.turns.start("p")
        try:
            if self.plan.queue:
                call.outcomes = await consumer.consume_all(
                    call.deliveries, retry_budget=retry_budget, queue=self.plan.queue
                )
            elif isinstance(consumer, IdempotentConsumer) and call.consumer.batch == 1:
                call.outcomes = [await consumer.consume(call.deliveries[0], retry_budget=retry_budget)]
            else:
                call.outcomes = await consumer.consume_all(call.deliveries, retry_budget=retry_budget)
        except (Exception, asyncio.CancelledError) as error:  # noqa: BLE001 - what it may be is for the oracle to say
            call.error = error
        await call.process.settled()

    def advance_loop(self, seconds: float) -> None:
        """Let time pass for the event loop. Its only timers are those that end a turn."""
        until, due = self._loop.time() + seconds, self._loop.next_timer()
        self.told["turn: lost"] += due is not None and due <= until
        self._loop.advance_to(until)

    def cancel_a_call(self, process: Process, iterations: int) -> None:
        """Cancel one running call of the process after some iterations of the event loop, as a timeout would."""
        if iterations:
            self._loop.call_soon(self.cancel_a_call, process, iterations - 1)
        elif calls := [call for call in process.calls if call.is_running]:
            call = calls[self.choices.pick(len(calls))]
            commits = (calls_in(point.operations) for point in self._points if point.kind == "commit")
            self.told["commit: member cancelled"] += any(each > {call.number} for each in commits)
            if self._tell:
                self.script[-1] += f"; cancelled is {call}"
            call.is_cancelled = call.task.cancel()

    def begin_outage(self) -> None:
        self._outage_requests = _OUTAGE_REQUESTS

    def _lock_expires(self, call: Call) -> None:
        self._released.remove(call)
        self.time.seconds = max(self.time.seconds, call.started + LOCK.total_seconds())
        self.broker.give_back(call.copies)

    def _come_again(self, copies: list[Copy]) -> None:
        """Time has passed since another worker was found at them."""
        self._resting.remove(copies)
        self.time.seconds += _BEFORE_THE_BUSY_COME_AGAIN
        self.broker.give_back(copies)

    def _look_for_claims(self, process: Process) -> None:
        self._looks_for_claims -= 1
        call = Call(process, [], [], next(self._numbers), self.time.seconds)
        process.calls.append(call)
        call.task = self._loop.create_task(self._see_to_claims(call))

    async def _see_to_claims(self, call: Call) -> None:
        CALL.set(call)
        with suppress(TransientFailure):
            await reconcile(call.process, map(call.process.consumer, self.plan.consumers))
        await call.process.settled()

    def go(self, point: Point) -> None:
        """What waits at a point happens, and nothing goes wrong."""
        match point.kind:
            case "read" | "bookmark" | "commit" if self._outage_requests:
                self.go_on(point, error=Outage("the database is down"))
                self._outage_requests -= 1
                if not self._outage_requests:
                    self._started_in_outage.clear()
            case "read":
                self.answer(point)
            case "bookmark":
                self.go_on(point, str(self.database.latest(point.partition)))
            case "commit":
                try:
                    etags = self._commit(point)
                except CommitConflict as conflict:
                    self.go_on(point, error=conflict)
                else:
                    point.call.process.saw(point.call, point.partition, self.database.latest(point.partition))
                    self.go_on(point, etags)
            case "claimed" if point.between:
                self.go_on(point, self.database.claimed(*point.between))
            case "charge":
                try:
                    self.go_on(point, self._charge(point))
                except (Refused, TransientFailure) as error:
                    self.go_on(point, error=error)
            case "ask":
                self.go_on(point, self.payments.look_up(*point.ids))
            case "sleep":
                self.time.seconds = max(self.time.seconds, point.until)
                self.go_on(point)
            case "hang":
                self.go_on(point)
            case "settle":
                self._settle(point)

    def answer(self, point: Point) -> None:
        """A read goes through."""
        process, latest = point.call.process, self.database.latest(point.partition)
        position = process.position(point, latest)
        if position < latest:
            self.told["read: stale"] += 1
        process.saw(point.call, point.partition, position)
        self.go_on(point, self.database.read(point.partition, point.ids, position))

    def apply(self, point: Point) -> None:
        """A commit reaches the database, or a charge the provider, and the caller does not hear of it."""
        with suppress(CommitConflict, Refused, TransientFailure):
            if point.kind == "charge":
                self._charge(point)
            else:
                self._commit(point)

    def _commit(self, point: Point) -> Sequence[str]:
        if any(getattr(each, "etag", None) == UNCOMMITTED for each in point.operations):
            raise Violation(f"the placeholder for an ETag has reached the store: {point}")
        members = len(calls_in(point.operations))
        try:
            commit = self.database.commit(point.partition, point.operations)
        except CommitConflict:
            self.told["commit: conflict"] += 1
            self.told["commit: shared, with a conflict"] += members > 1
            raise
        self.told["commit: shared"] += members > 1
        self.told["commit: shared by three or more"] += members > 2
        self.oracle.committed(point.call, commit)
        self.outbox.committed(commit)
        if self.plan.provider:
            self.payments.committed(commit)
        if self.plan.consumers[0].versions:
            self.order.committed(commit)
        return commit.etags

    def _charge(self, point: Point) -> str:
        if self.time.seconds >= point.since + self.payments.longest_call:
            raise TransientFailure("given up")
        return self.payments.charge(*point.ids, point.order)

    def _land(self, point: Point) -> None:
        self.late.remove(point)
        self.told[f"{point.kind}: landed late"] += 1
        self.apply(point)

    def go_on(self, point: Point, result: Any = None, error: Exception | None = None) -> None:
        """What waits at a point goes on, with a result or an error."""
        self._points.remove(point)
        if error:
            point.future.set_exception(error)
        else:
            point.future.set_result(result)

    def _settle(self, point: Point) -> None:
        call = point.call
        if not call.lock_lost:
            if isinstance(call.error, Released):
                self._released.append(call)
            elif call.error:
                self.broker.give_back(call.copies)
                if not isinstance(call.error, TransientFailure | asyncio.CancelledError):
                    self.time.seconds += _BEFORE_BUGS_COME_AGAIN
            elif any(isinstance(end.outcome, Busy) for end in call.ends.values()):
                self._resting.append(call.copies)
            else:
                for position, copy in enumerate(call.copies):
                    copy.outcome = call.ends[position].outcome
        self.leave(point)

    def leave(self, point: Point) -> None:
        """A call is over."""
        point.call.process.calls.remove(point.call)
        point.call.lock_lost = True  # A shared commit that it started may outlive it.
        self.go_on(point)

    def crash(self, process: Process) -> None:
        """Nothing of a process runs on; its copies come again, and it starts anew."""
        for call in process.calls:
            if not call.lock_lost:
                self.broker.give_back(call.copies)
        self._kill(process)
        self.outbox.worker_died(process.number)
        self.processes[process.number] = self._process(process.number)

    def _kill(self, process: Process) -> None:
        """End the calls of a process, and also its background tasks, such as a shared commit."""
        process.die()
        for point in [each for each in self._points if each.call.process is process]:
            self._points.remove(point)
            point.future.cancel()

    def _close_window(self) -> None:
        """All is done and nothing on its way: time passes, and the producers send everything once more."""
        self._window_open = False
        self.time.seconds += _BEYOND_THE_WINDOW
        self.oracle.window_closed()
        self.told["window: closed"] += 1
        self._send_all()


def _is_part_of_commit(point: Point) -> bool:
    """A fenced commit begins, after its handlers have ended, by asking for a bookmark and reading the fence."""
    return point.kind in ("commit", "bookmark") or (point.kind == "read" and FENCE in point.ids)
