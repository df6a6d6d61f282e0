"""Counts in the store how many workers ended while a message was running, and rejects the message after three.

A first delivery is not recorded, so clean traffic costs nothing. After a crash, all the messages of that worker are
redelivered and recorded. The next crash leaves a record for each one that was running. From then on they run one at a
time, so only the culprit collects more records.

A crash in `identity=` or `partition=` is not counted. Nor is one that always follows a failed try of the same message
in the same worker, because a message that has survived one run is not recorded again.
"""

import asyncio
import hashlib
import json
import math
from collections import OrderedDict
from collections.abc import AsyncIterator, Iterator
from contextlib import AbstractAsyncContextManager, AsyncExitStack, asynccontextmanager, contextmanager, nullcontext
from dataclasses import dataclass
from weakref import WeakKeyDictionary

from ..clock import Clock
from ..database.store import Store
from ..delivery import Delivery
from ..diagnostics.description import Code, Description, advice, joined
from ..errors import Contended, Failed, TransientFailure, Unresolved
from ..hooks import Hook
from ..retries.delivery_state import DeliveryState
from ..retries.history import name_of
from .attempt_records import AttemptRecords
from .pending_message import PendingMessage

_MAX_CRASHES = 3
_SECONDS_PER_RECORD = 10.0
"""A message waits this long for each record. A live run changes its record meanwhile, and healthy messages go first."""
_FIRST_SESSION_MESSAGES = 64
"""Only a process's first runs are checked, so that a backlog stays cheap. A crash after these has made progress."""
_MAX_REMEMBERED = 10_000


class Crashed(Failed):
    """The message has killed too many workers. It is rejected without running its handler again."""


@dataclass(slots=True)
class FirstBatch:
    follows_a_crash: bool = False
    """Whether the batch must be treated as a redelivery."""
    had_new_events: bool = False
    """The caller sets this if an event was processed."""


class Crashes:
    """Serves all invocations of one consumer in this process."""

    def __init__(self, consumer: str, store: Store, clock: Clock, hook: Hook) -> None:
        self._running: list[PendingMessage] = []
        self._consumer = consumer
        self._store = store
        self._clock = clock
        self._hook = hook
        self._started_at = clock.now()
        self._survived: OrderedDict[str, None] = OrderedDict()
        self._unproven: dict[str, bool] = {}
        self._proven: set[str] = set()

    def must_watch(self, message: PendingMessage) -> bool:
        state = message.state
        return self.must_record(state) or (state.delivery.attempt > 1 and self._is_running(message))

    def watch(self, message: PendingMessage, ends_at: float) -> AbstractAsyncContextManager[None]:
        """Like `attempt`, but raise `Contended` if the message lost its lock and is still running in this process."""
        if self._is_running(message):
            raise Contended("An earlier delivery of the message is still running in this worker.")
        return self.attempt(message.state, ends_at)

    @contextmanager
    def running(self, message: PendingMessage) -> Iterator[None]:
        """Note that the message's handler is running in this process during the block."""
        self._running.append(message)
        try:
            yield
        finally:
            self._running.remove(message)

    def _is_running(self, message: PendingMessage) -> bool:
        key = message.identified.key
        partition = message.identified.partition
        return any(other.identified.key == key and other.identified.partition == partition for other in self._running)

    def must_record(self, state: DeliveryState) -> bool:
        delivery = state.delivery
        may_have_run = delivery.attempt > 1 or (delivery.session_id is not None and self._predates_process(delivery))
        return may_have_run and _name_of_runs(state) not in self._survived

    def _predates_process(self, delivery: Delivery) -> bool:
        """Whether a message is older than this process, and among the first that it runs.

        A session's delivery count does not rise if the host itself ends, so an old message may have run before.
        """
        is_old = delivery.enqueued_at is not None and delivery.enqueued_at < self._started_at
        return is_old and len(self._survived) < _FIRST_SESSION_MESSAGES

    def note_survival(self, state: DeliveryState) -> None:
        """Remember that a run of this message has ended in this process, so that its next one needs no record."""
        self._survived[_name_of_runs(state)] = None
        if len(self._survived) > _MAX_REMEMBERED:
            self._survived.popitem(last=False)

    @asynccontextmanager
    async def attempt(self, state: DeliveryState, ends_at: float = math.inf) -> AsyncIterator[None]:
        """Record a run of the handler during the block. Raises `Crashed`, or the store's errors.

        Raises `TransientFailure` if the message has not had its turn at `ends_at`, the invocation's deadline.
        """
        # The enqueued time distinguishes a resubmitted message, which starts again with no records.
        records = self._records(_name_of_runs(state), str(state.delivery.enqueued_at))

        async with isolated(0, ends_at - self._clock.monotonic()):
            try:
                is_first = await records.record_if_first()
            except TransientFailure:
                raise
            except Exception:  # noqa: BLE001 - a container that cannot hold the record must not stop the message
                is_first = None

            if is_first is not False:
                async with records.running() if is_first else nullcontext():
                    yield
                self.note_survival(state)
                return

        before = records.others
        wait = _SECONDS_PER_RECORD * min(len(before), _MAX_CRASHES)
        if wait:
            text = f"Earlier runs that did not finish, probably because their worker ended: {len(before)}."
            cause = Unresolved(Description(text, Code.CRASHED))
            self._hook(state.retrying(self._consumer, cause, wait))
            await self._clock.sleep(wait)

        await records.load()
        crashed = [run for run, beats in records.others.items() if before.get(run) == beats]
        if len(crashed) >= _MAX_CRASHES:
            text = (
                "Three workers ended while this message was running. It probably crashes the worker, for example by "
                "running out of memory, but another function or a deployment can also cause that."
            )
            raise Crashed(joined(text, advice(" Fix the cause, then resubmit.")))

        async with isolated(len(crashed), ends_at - self._clock.monotonic()), records.running(ended=crashed):
            yield
        self.note_survival(state)

    @asynccontextmanager
    async def first_batch(self, hub_partition: str) -> AsyncIterator[FirstBatch]:
        """Record a hub partition's first batch in this process. Later batches cost nothing.

        The host's retry count restarts with the host, so only this record shows that a batch has been tried before. A
        batch of duplicates does not count as the first, because the checkpoint can be several batches behind.
        """
        batch = FirstBatch(self._unproven.get(hub_partition, False))
        if hub_partition in self._proven:
            yield batch
            return

        records = self._records("hub partition", hub_partition)
        async with AsyncExitStack() as recorded:
            try:
                if not await records.record_if_first():
                    batch.follows_a_crash = self._unproven[hub_partition] = True
                await recorded.enter_async_context(records.running(ended=list(records.others)))
            except Exception:  # noqa: BLE001, S110 - if the batch fails too, the host's retry count covers it
                pass
            yield batch

        if batch.had_new_events:
            self._proven.add(hub_partition)
            self._unproven.pop(hub_partition, None)

    def _records(self, *name: str) -> AttemptRecords:
        digest = hashlib.sha256(json.dumps([self._consumer, *name]).encode()).hexdigest()[:40]
        return AttemptRecords(self._store, self._consumer, digest)


def _name_of_runs(state: DeliveryState) -> str:
    """Return the name under which a message's runs are counted.

    With `identity=`, different messages can share their id and their body, so the name then includes the key.
    """
    name = name_of(state.delivery)
    if state.key and state.key.identity != (state.delivery.message_id,):
        return f"{name} {state.key.digest}"
    return name


# Lets a message that may have killed a worker run alone, so that another crash leaves no other record.

_LONGEST_WAIT = 120.0
"""Seconds after which an attempt starts anyway, so that one hanging handler does not stop all redelivered messages."""


@dataclass(slots=True, eq=False)
class _Attempt:
    crashes: int
    admission: asyncio.Future[None]
    is_overdue: bool = False

    def must_wait_for(self, running: list["_Attempt"]) -> bool:
        suspect_runs = any(attempt.crashes for attempt in running)
        if self.is_overdue:
            # If that suspect is the culprit, its next crash would get this message rejected too.
            return suspect_runs and self.crashes == _MAX_CRASHES - 1
        return bool(running) if self.crashes else suspect_runs


class _Gate:
    def __init__(self) -> None:
        self.running: list[_Attempt] = []
        self.waiting: list[_Attempt] = []

    def admit(self) -> None:
        for attempt in sorted(self.waiting, key=lambda waiting: (not waiting.is_overdue, waiting.crashes)):
            if not attempt.must_wait_for(self.running):
                self.waiting.remove(attempt)
                self.running.append(attempt)
                attempt.admission.set_result(None)

    def hurry(self, attempt: _Attempt) -> None:
        attempt.is_overdue = True
        self.admit()


_gates: WeakKeyDictionary[asyncio.AbstractEventLoop, _Gate] = WeakKeyDictionary()
"""All consumers of a worker share one gate, because they share one process."""


@asynccontextmanager
async def isolated(crashes: int, seconds_left: float) -> AsyncIterator[None]:
    """Wait until a recorded attempt may run. Those without earlier crashes run together; others alone, fewest first."""
    loop = asyncio.get_running_loop()
    gate = _gates.setdefault(loop, _Gate())
    attempt = _Attempt(crashes, loop.create_future())
    gate.waiting.append(attempt)
    timer = loop.call_later(_LONGEST_WAIT, gate.hurry, attempt)

    try:
        gate.admit()
        if not attempt.admission.done():
            await asyncio.wait({attempt.admission}, timeout=None if seconds_left == math.inf else seconds_left)
        if not attempt.admission.done():
            raise TransientFailure("The invocation ran out of time while the message waited to run alone.")
        yield
    finally:
        timer.cancel()
        (gate.running if attempt.admission.done() else gate.waiting).remove(attempt)
        gate.admit()
