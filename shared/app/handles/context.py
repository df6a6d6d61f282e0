"""Gives a running handler access to the stores, settings and dependencies of the `Runtime` that called it.

They are kept in a context variable, so that one app can run against Azure and in a test at the same time.
"""

import functools
from collections.abc import AsyncGenerator, Awaitable, Callable, Mapping
from contextlib import AbstractContextManager, aclosing
from contextvars import ContextVar
from dataclasses import dataclass, field
from typing import Any

from ...idempotency.diagnostics.awaited_reads import AwaitedReads
from ...idempotency.handler_thread import HandlerThread
from ...stores.late import SearchedStore


@dataclass(frozen=True, slots=True)
class Scope:
    """The document stores, app settings and shared dependencies that are available to a running handler.

    Handlers read them through `Container.store`, `Setting.value` and `Dependency.value`.
    """

    stores: Mapping[str, SearchedStore]
    environment: Mapping[str, str]
    on_close: Callable[[Callable[[], Awaitable[object]]], object]
    settings_advice: str
    dependencies: dict[Any, Any] = field(default_factory=dict)
    locks: dict[Any, AbstractContextManager[object]] = field(default_factory=dict)
    """The lock that a thread holds while it creates a dependency."""
    thread: HandlerThread | None = None
    """The thread of a `def` handler. Its reads block, and it may wait for those locks."""

    def bind[**P, R](self, function: Callable[P, Awaitable[R]]) -> Callable[P, Awaitable[R]]:
        """Wrap an async function so that `handler_scope()` returns this scope while it runs, and it may read."""

        @functools.wraps(function)
        async def bound(*args: P.args, **kwargs: P.kwargs) -> R:
            outer = _current.get()
            _current.set(self)
            try:
                with AwaitedReads():
                    return await function(*args, **kwargs)
            finally:
                # Restore the previous value with `set`, not `reset`. `reset` would raise if this coroutine were closed
                # from another context before it finished.
                if _current.get() is self:
                    _current.set(outer)

        return bound

    def bind_generator[**P, R](self, function: Callable[P, AsyncGenerator[R]]) -> Callable[P, AsyncGenerator[R]]:
        """Wrap an async generator function so that `handler_scope()` returns this scope while the generator runs."""

        @self.bind
        async def start(*args: P.args, **kwargs: P.kwargs) -> AsyncGenerator[R]:
            return function(*args, **kwargs)

        async def bound(*args: P.args, **kwargs: P.kwargs) -> AsyncGenerator[R]:
            async with aclosing(await start(*args, **kwargs)) as items:
                step = self.bind(items.__anext__)
                while True:
                    try:
                        yield await step()
                    except StopAsyncIteration:
                        return

        return bound


_current: ContextVar[Scope | None] = ContextVar("idempotent_consumers.scope", default=None)


def set_scope(scope: Scope) -> None:
    """Make `handler_scope()` return this scope for the rest of the current context."""
    _current.set(scope)


def handler_scope() -> Scope | None:
    """Return the stores, settings and dependencies of the running handler, `look_up` or `due`, if there is one."""
    return _current.get()
