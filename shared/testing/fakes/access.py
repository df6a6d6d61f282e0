"""Offers a sandbox's settings, dependencies and documents to the functions that a test calls directly."""

import asyncio
from collections.abc import Awaitable, Callable, Collection, Iterator, Mapping
from contextlib import AsyncExitStack, contextmanager, suppress
from dataclasses import replace
from functools import partial
from typing import Any

from ...app import Runtime
from ...app.handles.access import Access, Read, running_loop
from .store import GatedStore, run_sync

type _Close = Callable[[], Awaitable[object]]


class SandboxAccess(Access):
    def __init__(
        self, runtime: Runtime, stores: Mapping[str, GatedStore], replaced: Collection[object], *, allow_real: bool
    ) -> None:
        """`replaced` are the dependencies that the test has replaced. With `allow_real`, the others are created."""
        scope = replace(runtime.scope, on_close=self._on_close)
        super().__init__(runtime.declarations.handles, runtime.declarations.location_of, scope)
        self._runtime = runtime
        self._stores = stores
        self._replaced = replaced
        self._allow_real = allow_real
        self._blocking: list[asyncio.Task[Any] | None] = []
        self._closers: list[tuple[asyncio.AbstractEventLoop | None, _Close]] = []

    def read(self, container: str, read: Read) -> Any:
        reading = read(self._stores[container].memory)
        is_awaited = running_loop() is not None and asyncio.current_task() not in self._blocking
        return reading if is_awaited else run_sync(reading)

    def check_dependency(self, dependency: object) -> None:
        """Outside a handler there is no effect to fake, so nothing else keeps a real client off the network."""
        if not self._allow_real and dependency not in self._replaced:
            raise LookupError(
                "Outside a handler, a test gets no real dependency. Pass dependencies={dependency: replacement} to "
                "Harness or verify, or real_effects=True to Harness."
            )

    @contextmanager
    def blocking(self) -> Iterator[None]:
        """Make reads block in the current task, while it runs a `def` function that the worker would give a thread."""
        task = asyncio.current_task()
        self._blocking.append(task)
        try:
            yield
        finally:
            self._blocking.remove(task)

    def start_closing(self) -> list[asyncio.Task[None]]:
        """Start to close the dependencies that were created on the caller's loop. The runtime closes the others."""
        closers, self._closers = self._closers, []
        current = running_loop()
        own = []
        for loop, close in closers:
            if loop is None:
                self._runtime.on_close(close)
            elif loop is current:
                own.append(close)
            else:
                self._runtime.on_close(partial(_close_on_another_loop, close))
        return [asyncio.Task(_close_all(own), loop=current, eager_start=True)] if own else []

    def _on_close(self, close: _Close) -> None:
        self._closers.append((running_loop(), close))


async def _close_all(closers: list[_Close]) -> None:
    async with AsyncExitStack() as stack:
        for close in closers:
            stack.push_async_callback(close)


async def _close_on_another_loop(close: _Close) -> None:
    with suppress(RuntimeError):  # An async client raises this if its own loop has ended.
        await close()
