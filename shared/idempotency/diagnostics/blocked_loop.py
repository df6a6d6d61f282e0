"""Notices when code blocks the event loop, names its line, and measures how long the loop was blocked.

A thread asks the loop for a sign of life ten times a second, so a message only has to update a counter.
"""

import asyncio
import inspect
import sys
import threading
import time
import traceback
from contextlib import AbstractContextManager, nullcontext, suppress
from itertools import dropwhile

from ..clock import Clock, SystemClock
from .code_locations import blocking_line
from .mistakes import warn_once

_INTERVAL = 0.1
_BUSY = 0.2
"""A loop that answers within this many seconds is busy, not blocked."""
_SAMPLE_SECONDS = 0.5
"""A line is reported if the loop is found there twice in a row, this far apart, without an answer in between."""
_IDLE_SECONDS = 60.0
"""The thread ends when no invocation has been seen for this long."""
_WARNING = (
    "The event loop is blocked in %s. Every async function of this worker waits meanwhile. Define the handler with "
    "`def` instead of `async def`, so that it runs in a thread, or make the call with `await asyncio.to_thread(...)`. "
    "A function such as parse=, or a handler with latest_state=True, always runs on the loop, so give its client a "
    "short timeout and no retries."
)
_UNWATCHED = nullcontext()


class _Watch:
    """A context manager around each invocation. Only `_ask` and `_blocking_line` run in the thread."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._loop_thread = threading.get_ident()
        self._invocations = 0
        self._blocked = 0.0
        self._answered_at = self._needed_at = time.monotonic()
        self._answered = threading.Event()

    def __enter__(self) -> None:
        self._invocations += 1
        self._needed_at = self._answered_at

    def __exit__(self, *_: object) -> None:
        self._invocations -= 1

    def start(self) -> None:
        threading.Thread(target=self._ask, name="idempotent-loop-watch", daemon=True).start()

    def blocked_seconds(self) -> float:
        lag = time.monotonic() - self._answered_at - _INTERVAL
        return self._blocked + (lag if lag > _BUSY else 0)

    def _answer(self) -> None:
        self._blocked = self.blocked_seconds()
        self._answered_at = time.monotonic()

        if self._invocations:
            self._needed_at = self._answered_at
        elif self._answered_at - self._needed_at > _IDLE_SECONDS:
            _watches.pop(self._loop, None)
        self._answered.set()

    def _ask(self) -> None:
        with suppress(RuntimeError):  # The loop has been closed.
            while _watches.get(self._loop) is self:
                self._answered.clear()
                self._loop.call_soon_threadsafe(self._answer)

                earlier = None
                while not self._answered.wait(_SAMPLE_SECONDS) and self._loop.is_running():
                    # The clock decides, not the number of samples, because a debugger may have stopped it.
                    is_late = time.monotonic() - self._answered_at >= 2 * _SAMPLE_SECONDS
                    line = self._blocking_line()
                    if line and line == earlier and is_late:
                        warn_once(_WARNING, line)
                    earlier = line

                if not self._answered.is_set():
                    break
                time.sleep(_INTERVAL)

        if _watches.get(self._loop) is self:
            del _watches[self._loop]

    def _blocking_line(self) -> str | None:
        frame = sys._current_frames().get(self._loop_thread) if self._invocations else None
        stack = list(traceback.walk_stack(frame))[::-1] if frame else []
        from_first_coroutine = dropwhile(lambda entry: not entry[0].f_code.co_flags & inspect.CO_COROUTINE, stack)
        return blocking_line(list(from_first_coroutine))


_watches: dict[asyncio.AbstractEventLoop, _Watch] = {}


def watching_loop(clock: Clock) -> AbstractContextManager[None]:
    """Watch the running loop during the block. A simulated clock is not affected by blocking, so it needs no watch."""
    if type(clock) is not SystemClock:
        return _UNWATCHED

    loop = asyncio.get_running_loop()
    watch = _watches.get(loop)
    if watch is None:
        watch = _watches[loop] = _Watch(loop)
        watch.start()
    return watch


def blocked_seconds() -> float:
    """Return for how long the running loop has been blocked in total. Only differences are meaningful."""
    watch = _watches.get(asyncio.get_running_loop())
    return watch.blocked_seconds() if watch else 0.0
