"""Runs the external calls (effects) that one run of a handler requests, and ensures that none outlives the run.

A step is one call of an effect. Each step is first recorded in the claim, an early version of the message's marker.
"""

import asyncio
import copy
from collections.abc import Awaitable, Callable, Sequence

from ..conflicts import MarkerConflict
from ..errors import TooLarge, Uncertain
from ..markers.claims import EffectRecord
from ..outcome import Json
from ..warn_once import warn_once
from .callables import EffectCallable, call_problem
from .declaration import MAX_STEPS, Done, Effect, Perform, step_id
from .steps import Steps

type _IsWanted = Callable[[], bool]
_USE_KEYS = "If these are separate calls, give each its own key: work.effect(name, perform, key=item)."


class EffectScope[M]:
    """An async context manager that wraps the handler.

    Each step runs in a task that the scope owns. A handler that fails or cancels its own tasks therefore never
    interrupts a call, which would leave the outcome unknown. The scope waits for the running call and starts no other.
    """

    def __init__(self, consumer: str, declared: Sequence[Effect], steps: Steps[M]) -> None:
        self.attempted: set[str] = set()
        """The steps for which this run contacted the provider."""
        self.received: set[str] = set()
        """The steps whose result the handler received. The handler's commit accounts for these steps."""
        self._consumer = consumer
        self._declared = declared
        self._steps = steps
        self._callables: dict[str, EffectCallable] = {}
        self._not_failed: set[str] = set()
        self._tasks: list[asyncio.Task[None]] = []
        self._awaited: set[asyncio.Task[None]] = set()
        self._step_lock = asyncio.Lock()
        self._is_open = True
        self._fatal: Exception | None = None  # This error ends the run even if the handler catches it.

    async def __aenter__(self) -> None:
        """Do nothing, because the claim is not written until the first step."""

    async def __aexit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        is_cancelled = error is not None and not isinstance(error, Exception)
        self._is_open = error is None
        try:
            if self._declared and not is_cancelled:
                await self._drain()
        finally:
            self._is_open = False
            if cancelled := [task for task in self._tasks if task.cancel()]:
                await asyncio.wait(cancelled)
        if self._fatal and self._fatal is not error and not is_cancelled:
            raise self._fatal

    async def effect(self, name: str, perform: Perform, key: str | int | None = None) -> Json:
        """Implement `UnitOfWork.effect`."""
        effect, step = self._identify(name, key)
        given = EffectCallable.of(perform)
        if cause := call_problem(given.original):
            raise self._fail(TypeError(f"Effect {name} needs an async function of the idempotency key. {cause}"))
        first = self._callables.setdefault(step, given)
        if first is not given and not given.repeats(first):
            problem = f"Effect {name} was called twice with the same key and different callables or captured values."
            retry = "If this is a retry, keep the key and pass the same function with the same values."
            raise self._fail(ValueError(f"{problem} {retry} {_USE_KEYS}"))
        # The handler may be looping over equal items.
        if step in self._not_failed and given.original != first.original:
            warn_once(
                "%s requested effect %s twice with equal values; it runs once. %s", self._consumer, name, _USE_KEYS
            )

        async def run(is_wanted: _IsWanted) -> None:
            claimed = await self._claim(step, key)
            if step in self._steps.records:
                await self._steps.look_up(step)
            record = self._steps.records.get(step)
            if record and record.done:
                if not record.invalid:
                    self.attempted.add(step)
            elif is_wanted():
                self.attempted.add(step)
                try:
                    await self._steps.perform(effect, step, claimed, given)
                finally:
                    first.record_call()

        self._not_failed.add(step)
        try:
            await self._in_turn(step, run)
        except BaseException:
            self._not_failed.discard(step)
            raise
        if refusal := self._steps.records[step].refusal:
            raise refusal
        return self._receive(name, step)

    async def completed_effect(self, name: str, key: str | int | None = None) -> Done | None:
        """Implement `UnitOfWork.completed_effect`."""
        _, step = self._identify(name, key)

        async def run(_: _IsWanted) -> None:
            if step in self._steps.records:
                claimed = await self._claim(step, key)
                if not await self._steps.look_up(step) and claimed.in_doubt:
                    raise self._steps.uncertain(step)

        await self._in_turn(step, run)
        return Done(self._receive(name, step)) if step in self._steps.done() else None

    def _identify(self, name: str, key: str | int | None) -> tuple[Effect, str]:
        self._check_open()
        effect = next((each for each in self._declared if each.name == name), None)
        if effect is None:
            raise self._fail(LookupError(f"{self._consumer} declares no effect {name!r}. Add it to `effects`."))
        try:
            return effect, step_id(name, key)
        except (TypeError, ValueError) as error:
            raise self._fail(error) from None

    async def _in_turn(self, step: str, run: Callable[[_IsWanted], Awaitable[None]]) -> None:
        """Run a step after the steps that were requested before it, unless its outcome has been recorded by then."""

        def is_wanted() -> bool:
            return self._is_open and self._fatal is None and task in self._awaited

        async def take_turn() -> None:
            async with self._step_lock:
                if is_wanted() and not self._is_recorded(step):
                    try:
                        await run(is_wanted)
                    except (MarkerConflict, Uncertain) as error:
                        self._fail(error)

        if self._is_recorded(step):
            return
        task = asyncio.create_task(take_turn())
        # The callback retrieves the task's exception, because the caller may no longer be waiting.
        task.add_done_callback(_failure_of)
        self._tasks.append(task)
        self._awaited.add(task)
        try:
            await asyncio.wait({task})  # Unlike `await task`, this does not propagate a cancellation.
        finally:
            self._awaited.discard(task)
        task.result()
        self._check_open()

    async def _claim(self, step: str, key: str | int | None) -> EffectRecord:
        if step not in self._steps.records and len(self._steps.records) >= MAX_STEPS:
            raise self._fail(TooLarge(f"A message can have {MAX_STEPS} effect steps. Publish one message per item."))
        try:
            return await self._steps.claim(step, None if key is None else str(key))
        except Exception as error:  # The store failed. The handler must not mistake that for a failure of the provider.
            self._fail(error)
            raise

    async def _drain(self) -> None:
        """Wait for the steps that are still running. If the handler returned normally, their failures fail the run."""
        await asyncio.sleep(0)  # This lets a task that the handler has just created request its step.
        while unfinished := [task for task in self._tasks if not task.done() or task in self._awaited]:
            unobserved = [task for task in unfinished if self._is_open and task in self._awaited]
            await asyncio.wait(unfinished)
            await asyncio.sleep(0)
            for failure in map(_failure_of, unobserved):
                if isinstance(failure, Exception):
                    self._fail(failure)

    def _is_recorded(self, step: str) -> bool:
        record = self._steps.records.get(step)
        return record is not None and not record.in_doubt and not record.invalid

    def _receive(self, name: str, step: str) -> Json:
        record = self._steps.records[step]
        if record.invalid:
            problem = f"Effect {name} completed, but its result cannot be stored. {record.invalid}."
            raise self._fail(TypeError(f"{problem} Return JSON values, and supply this result with `effects resolve`."))
        self.received.add(step)
        return copy.deepcopy(record.result)

    def _check_open(self) -> None:
        if self._fatal:
            raise self._fatal
        if not self._is_open:
            raise RuntimeError("The handler has already ended. Await every effect inside the handler.")

    def _fail(self, error: Exception) -> Exception:
        self._fatal = self._fatal or error
        return error


def _failure_of(task: asyncio.Task[None]) -> BaseException | None:
    return None if task.cancelled() else task.exception()
