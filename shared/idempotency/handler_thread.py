"""Runs a function in a thread, and makes its asynchronous calls on the event loop.

The thread and the task that awaits it take turns. The thread posts a request and waits, and the task makes the call
and replies. Instead of replying, the task can send a function for the thread to call, which is how an effect's callable
runs in its handler's thread.
"""

import asyncio
import sys
import threading
import traceback
from collections.abc import Awaitable, Callable, Iterator
from concurrent.futures import Executor, Future
from contextlib import contextmanager, suppress
from contextvars import copy_context
from dataclasses import dataclass
from functools import partial
from queue import Empty, SimpleQueue
from typing import Any, cast

from .diagnostics.code_locations import WAITING_AT, innermost_own_line
from .errors import TransientFailure

type WaitForThread = Callable[[threading.Event], None]
"""Blocks the event loop until the thread has set the event. Tests use it to run one thread at a time."""

_ABANDONED = "The handler has timed out or was cancelled, so it can no longer use its unit of work."


@dataclass(frozen=True, slots=True)
class Result:
    """What a call returned or raised."""

    value: Any = None
    error: BaseException | None = None

    @classmethod
    def of(cls, function: Callable[[], object]) -> "Result":
        try:
            return cls(function())
        except BaseException as error:  # noqa: BLE001 - `unwrap` raises it on the event loop
            return cls(error=error)

    def unwrap(self) -> Any:
        if self.error is not None:
            raise self.error
        return self.value


class HandlerThread:
    """Serves one call of `run`. Create it on the event loop.

    A thread cannot be cancelled. If `run` or `call_back` is cancelled, the thread is abandoned instead: it continues,
    but every request that it makes raises `CancelledError`.
    """

    def __init__(self, wait: WaitForThread | None = None) -> None:
        self._loop = asyncio.get_running_loop()
        self._loop_thread = threading.get_ident()
        self.ended: asyncio.Future[None] = self._loop.create_future()
        self.is_interrupted = False
        """Whether the thread was abandoned during `call_back`."""
        self.last_call: Result | None = None
        """The result of the latest function that was passed to `call_back`, once it has ended."""
        self._wait = wait
        self._to_loop: asyncio.Queue[Result | Callable[[], Awaitable[object]]] = asyncio.Queue()
        self._to_thread: SimpleQueue[Result | Callable[[], object]] = SimpleQueue()
        self._turn = threading.RLock()  # threads that the function starts make their requests one at a time
        self._has_posted = threading.Event()
        self._has_ended = threading.Event()
        self._result: Result | None = None
        self._id: int | None = None
        self._is_started = self._is_abandoned = False

    @property
    def is_running(self) -> bool:
        return self._is_started and not self._has_ended.is_set()

    def place(self) -> str | None:
        """Name the line of the app's code that the thread is executing."""
        frame = sys._current_frames().get(self._id) if self._id and self.is_running else None
        return innermost_own_line(list(traceback.walk_stack(frame))[::-1]) if frame else None

    async def run[R](self, function: Callable[[], R]) -> R:
        """Call `function` in a thread, with a copy of the current context."""
        _submit(partial(copy_context().run, self._main, function), self._finish)
        self._is_started = True
        try:
            result = await self._serve()
        except BaseException as error:
            if isinstance(error, asyncio.CancelledError):
                setattr(error, WAITING_AT, self.place())
            self._abandon()
            raise
        return cast(R, result.unwrap())

    async def call_back[R](self, function: Callable[[], R], refusal: Exception) -> R:
        """Call `function` in the thread, which is waiting in `request`. Raises `refusal` if it has been abandoned."""
        if self._is_abandoned:
            raise refusal

        self.last_call = None
        self._send(function)
        try:
            result = await self._serve()
        except BaseException:
            self.is_interrupted = True
            self._abandon()
            raise
        return cast(R, result.unwrap())

    def request[R](self, call: Callable[[], Awaitable[R]]) -> R:
        """From the thread, await `call()` on the event loop."""
        with self.turn():
            self._post(call)
            while not isinstance(reply := self._to_thread.get(), Result):
                self.last_call = Result.of(reply)
                self._post(self.last_call)
                if self._is_abandoned:
                    raise asyncio.CancelledError(_ABANDONED)
            return cast(R, reply.unwrap())

    @contextmanager
    def turn(self) -> Iterator[None]:
        """From the thread, get exclusive use of the objects that it shares with the waiting task."""
        if threading.get_ident() == self._loop_thread:
            raise RuntimeError(
                "An async function used the `work` or a store of a `def` handler, which would block the event loop. "
                "Read the values in the handler, or define the function without `async`."
            )

        with self._turn:
            if self._is_abandoned:
                raise asyncio.CancelledError(_ABANDONED)
            if self._result:
                raise RuntimeError(
                    "The handler has already ended, so this call would have been lost. "
                    "Join every thread that uses `work` before the handler returns."
                )
            yield

    async def _serve(self) -> Result:
        """Answer the thread's requests until it posts a result."""
        while True:
            if self._wait and not self._is_abandoned:
                self._wait(self._has_posted)
            posted = await self._to_loop.get()
            if isinstance(posted, Result):
                return posted
            if self._is_abandoned:
                continue

            try:
                reply = Result(await posted())
            except Exception as error:  # noqa: BLE001
                reply = Result(error=error)

            if self.is_interrupted:
                # The thread is still in a function that has timed out, and cannot take a reply.
                raise reply.error or TransientFailure(_ABANDONED)
            self._send(reply)

    def _send(self, item: Result | Callable[[], object]) -> None:
        self._has_posted.clear()
        self._to_thread.put(item)

    def _abandon(self) -> None:
        if not self._is_abandoned:
            self._is_abandoned = True
            self._send(Result(error=asyncio.CancelledError(_ABANDONED)))
            if self._wait:
                self._wait(self._has_ended)

    def _main(self, function: Callable[[], object]) -> None:
        self._id = threading.get_ident()
        result = Result.of(function)
        with self._turn:
            self._result = result

    def _finish(self) -> None:
        with suppress(RuntimeError):  # The event loop has been closed.
            self._loop.call_soon_threadsafe(self._end)
        self._has_ended.set()
        self._has_posted.set()

    def _end(self) -> None:
        self._has_ended.set()  # The event loop can get here before the thread does.
        self._to_loop.put_nowait(cast(Result, self._result))
        self.ended.set_result(None)

    def _post(self, item: Result | Callable[[], Awaitable[object]]) -> None:
        try:
            self._loop.call_soon_threadsafe(self._to_loop.put_nowait, item)
        except RuntimeError:  # The event loop has been closed.
            raise asyncio.CancelledError(_ABANDONED) from None
        self._has_posted.set()


# Starts and reuses the threads of `def` handlers and callbacks.
#
# They are daemon threads, because a handler that hangs must not keep the process from exiting, as it would in a
# `ThreadPoolExecutor`. The event loop's default executor is also unsuitable, because DNS look-ups need it.

_IDLE_SECONDS = 60.0
"""A thread ends after this long without work."""

type _Job = tuple[Callable[[], object], Callable[[], object]]

_idle: dict[threading.Thread, SimpleQueue[_Job]] = {}
_lock = threading.Lock()


async def in_daemon_thread[R](function: Callable[[], R]) -> R:
    """Call a function that makes no requests to the event loop. If this is cancelled, the thread continues alone."""
    result = await asyncio.get_running_loop().run_in_executor(_DaemonThreads(), Result.of, function)
    return cast(R, result.unwrap())


class _DaemonThreads(Executor):
    """Runs a function that never raises. The event loop of a test ignores the executor, and calls it directly."""

    def submit(self, function: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Future[Any]:
        future: Future[Any] = Future()
        future.set_running_or_notify_cancel()

        results: list[object] = []
        _submit(lambda: results.append(function(*args, **kwargs)), lambda: future.set_result(results[0]))
        return future


def _submit(function: Callable[[], object], on_done: Callable[[], object]) -> None:
    """Call `function` in a free thread, and `on_done` once that thread is free again. Neither may raise."""
    with _lock:
        while _idle:
            thread, jobs = _idle.popitem()
            if thread.is_alive():  # a forked process inherits the list, but not the threads
                jobs.put((function, on_done))
                return

    jobs = SimpleQueue()
    jobs.put((function, on_done))
    threading.Thread(target=_work, args=(jobs,), name="idempotent-handler", daemon=True).start()


def _work(jobs: SimpleQueue[_Job]) -> None:
    thread = threading.current_thread()
    while True:
        try:
            function, on_done = jobs.get(timeout=_IDLE_SECONDS)
        except Empty:
            with _lock:
                if _idle.pop(thread, None):
                    return
            continue

        function()
        with _lock:
            _idle[thread] = jobs
        on_done()
        del function, on_done  # an idle thread must not keep a message in memory
