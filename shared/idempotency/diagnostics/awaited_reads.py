"""Keeps a read of `Container.store` that nobody has awaited from passing for a document.

On an event loop, such a read is a coroutine, which is true and is not None. A check of a permission that forgets
`await` would therefore admit everyone. The rule is that a function which ends with an unawaited read fails before its
result or its rejection counts. That holds whether or not the document exists, so the first test meets it.
"""

import asyncio
import gc
import warnings
from collections.abc import Coroutine, Generator
from contextlib import suppress
from contextvars import ContextVar
from types import CoroutineType
from typing import Any

from ..errors import LibraryText, Rejection, Superseded
from .mistakes import LikelyMistake

_NOT_AWAITED = (
    "A call of a container's `store` was not awaited, so it has read nothing. Write `await` before it. "
    "A `def` helper of an async function must become `async def`, and be awaited too."
)
_CANNOT_READ = (
    "A selector, such as partition=, parse= or a model's validator, must depend only on the message, so it cannot use "
    "a container's `store`. Read in the handler, or in the function of caller= or verify=."
)
_DECISIONS = (Rejection, Superseded, StopAsyncIteration)
"""These exceptions count like a result. Any other is a failure already, and keeps its own text."""


class AwaitedReads:
    """Surrounds a call of the app's code, and raises `LikelyMistake` if that ends with a read that has not started."""

    __slots__ = ("_outer", "unstarted")

    def __enter__(self) -> None:
        self.unstarted: set[PendingRead] = set()
        self._outer = _CURRENT.get()
        _CURRENT.set(self)

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        if _CURRENT.get() is self:  # `reset` would raise if an unfinished coroutine were closed from another context.
            _CURRENT.set(self._outer)
        if not self.unstarted:
            return

        with suppress(RuntimeError):  # This thread has no event loop.
            self.unstarted -= {task.get_coro() for task in asyncio.all_tasks()}  # A new task starts its read later.

        forgotten = list(self.unstarted)
        for read in forgotten:
            read.close()
        if forgotten and (kind is None or issubclass(kind, _DECISIONS)):
            raise LikelyMistake(_NOT_AWAITED)


class NoReads(AwaitedReads):
    """Surrounds a generated function. Only code that an inner `AwaitedReads` surrounds may read, so no selector can."""

    __slots__ = ()


class AccessCheck(AwaitedReads):
    """Surrounds a function that decides who may use a route. It also fails if that drops a coroutine of its own.

    The call of an `async def` helper is true without `await`, just as a read would be.
    """

    __slots__ = ("dropped",)

    def __init__(self) -> None:
        self.dropped: str | None = None

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        super().__exit__(kind)
        if self.dropped and kind is None:
            raise LikelyMistake(
                f"{self.dropped}(...) was not awaited, so it has checked nothing. Write `await` before it."
            )


_CURRENT: ContextVar[AwaitedReads | None] = ContextVar("idempotent_consumers.reads", default=None)


def _note_dropped(coroutine: Any, warn: Any = warnings._warn_unawaited_coroutine) -> None:  # type: ignore[attr-defined]
    """Python calls this when it discards a coroutine that has not started. The warning itself can be filtered out."""
    # The garbage collector marks an object before it finalises it. Such a coroutine may be another request's.
    if isinstance(block := _CURRENT.get(), AccessCheck) and not gc.is_finalized(coroutine):
        block.dropped = coroutine.__qualname__
    warn(coroutine)


warnings._warn_unawaited_coroutine = _note_dropped  # type: ignore[attr-defined]


def is_checking_access() -> bool:
    return isinstance(_CURRENT.get(), AccessCheck)


def check_may_read() -> None:
    if isinstance(_CURRENT.get(), NoReads):
        raise RuntimeError(LibraryText(_CANNOT_READ))  # pydantic would blame the message for a `ValueError`.


class PendingRead(Coroutine[Any, Any, Any]):
    """A read's coroutine. It is neither true nor false, and tells its `AwaitedReads` when it starts."""

    __slots__ = ("_read", "_unstarted")

    def __init__(self, read: Coroutine[Any, Any, Any]) -> None:
        block = _CURRENT.get()
        self._read = read
        self._unstarted = block.unstarted if block else set()
        self._unstarted.add(self)

    @property  # type: ignore[misc]
    def __class__(self) -> type:
        """Let code that awaits only what `inspect.iscoroutine` accepts await this too."""
        return CoroutineType

    def __bool__(self) -> bool:
        raise LikelyMistake(_NOT_AWAITED)

    def __getattr__(self, name: str) -> Any:
        if name.startswith(("cr_", "__")):  # Tasks and debuggers ask for `cr_frame` and the like.
            return getattr(self._read, name)
        raise AttributeError(LibraryText(_NOT_AWAITED))

    def __await__(self) -> Generator[Any, Any, Any]:
        return self._start().__await__()

    def send(self, value: Any) -> Any:
        return self._start().send(value)

    def throw(self, *error: Any) -> Any:
        return self._start().throw(*error)

    def close(self) -> None:
        self._start().close()

    def _start(self) -> Coroutine[Any, Any, Any]:
        self._unstarted.discard(self)
        return self._read
