"""Finds the calls on a unit of work that a handler forgot to await."""

import asyncio
import inspect
from collections.abc import Coroutine
from typing import Any

from ..errors import LibraryText

type Pending[T] = Coroutine[Any, Any, T]


class Awaits:
    """Tracks the coroutines that the unit of work returned to one run of a handler."""

    __slots__ = ("_calls",)

    def __init__(self) -> None:
        self._calls: list[tuple[str, Pending[object]]] = []

    def expect[T](self, method: str, call: Pending[T]) -> Pending[T]:
        self._calls.append((method, call))
        return call

    async def check(self, rejection: Exception | None = None) -> None:
        """Raise `RuntimeError` for a call that never started.

        A handler that raised a `rejection` may leave `work.effect` calls unstarted. The error gets the rejection's
        traceback, which has the handler's line.
        """
        calls = self._calls
        self._calls = []

        left = [(method, call) for method, call in calls if _is_new(call) and not (rejection and method == "effect")]
        remedy = await _close_forgotten(left) if left else None
        if remedy:
            raise RuntimeError(remedy).with_traceback(rejection.__traceback__ if rejection else None)

    async def explain(self, error: Exception) -> None:
        """If a call never started, add the remedy to an error that its coroutine may have caused."""
        calls = self._calls
        self._calls = []

        remedy = await _close_forgotten(calls)
        if remedy:
            error.add_note(remedy)


async def _close_forgotten(calls: list[tuple[str, Pending[object]]]) -> str | None:
    """Close the calls that never started, and say how to correct the first."""
    await asyncio.sleep(0)  # This lets a task that the handler has just created start.
    forgotten = [(method, call) for method, call in calls if _is_new(call)]
    if not forgotten:
        return None

    for _, call in forgotten:
        call.close()

    written = f"work.{forgotten[0][0]}(...)"
    return LibraryText(f"The handler never awaited {written}. Nothing was committed. Write `await {written}`.")


def _is_new(call: Pending[object]) -> bool:
    return inspect.getcoroutinestate(call) == inspect.CORO_CREATED
