"""Runs the steps that an invocation has entered in the record, a limited number at a time, and collects the results."""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass

from .record import State, Step

_LARGE_BATCH = 50
"""After a batch of this size, the next is due once a slot is free. With small ones, each step would cost a write."""


@dataclass(frozen=True, slots=True)
class Result:
    step: Step
    state: State | None
    """None if the step has finished, and `WAITING` if it has not started.

    `CRASHED` if it could not start, because the worker that crashed still has its claim.
    """
    cause: str = ""
    place: str = ""


class Slots:
    """The steps that are under way in one invocation. Each has started, or waits for a slot."""

    def __init__(self, count: int, run: Callable[[Step], Awaitable[Result]]) -> None:
        self._count = count
        self._free = asyncio.Semaphore(count)
        self._run = run
        self._steps: dict[asyncio.Task[Result], Step] = {}
        self._started: set[asyncio.Task[Result] | None] = set()
        self._latest_batch: Sequence[asyncio.Task[Result]] = ()
        self._next_free_slot: asyncio.Task[None] | None = None
        """Waits for a slot behind the steps of a large batch."""

    @property
    def steps(self) -> list[Step]:
        return list(self._steps.values())

    @property
    def are_full(self) -> bool:
        return len(self._steps) >= self._count

    def enter(self, batch: Sequence[Step]) -> None:
        if batch:
            self._latest_batch = [asyncio.create_task(self._run_in_slot(step)) for step in batch]
            self._steps.update(zip(self._latest_batch, batch, strict=True))
            self._next_free_slot = asyncio.create_task(self._until_free()) if len(batch) >= _LARGE_BATCH else None

    async def wait(self, seconds: float | None) -> list[Result]:
        """Wait until the next batch is due, but at most this long. Return the results that are in."""
        if self._next_free_slot:
            await asyncio.wait([self._next_free_slot], timeout=seconds)
            if self._next_free_slot.done():
                self._next_free_slot = None
        elif awaited := [task for task in self._latest_batch if task in self._steps] or list(self._steps):
            await asyncio.wait(awaited, timeout=seconds)

        ended = [task for task in self._steps if task.done()]
        for task in ended:
            del self._steps[task]
            self._started.discard(task)
        return [task.result() for task in ended]

    def withdraw(self) -> list[Result]:
        """Take back the steps that wait for a slot, so that slow steps do not keep them from another invocation."""
        queued = [task for task in self._steps if task not in self._started]
        for task in queued:
            task.cancel()
        return [Result(self._steps.pop(task), State.WAITING) for task in queued]

    def cancel(self) -> None:
        for task in self._steps:
            task.cancel()
        if self._next_free_slot:
            self._next_free_slot.cancel()

    async def _until_free(self) -> None:
        async with self._free:
            pass

    async def _run_in_slot(self, step: Step) -> Result:
        async with self._free:
            self._started.add(asyncio.current_task())
            return await self._run(step)
