"""Runs the threads of `def` handlers one at a time, so that a test's order of events never varies."""

import sys
import threading
import traceback

from ...idempotency.handlers.thread_pool import HandlerThreads
from .loop import Loop

_SECONDS_ALONE = 120.0
"""How many real seconds a thread may run without using `work`."""
_SECONDS_BESIDE_OTHERS = 10.0
"""The limit while another handler is paused, because that one may hold a lock that the thread needs."""
_SECONDS_AFTER_FAILURE = 0.5
_POLL_SECONDS = 0.1
_DEBUGGER_PROMPTS = {("pdb", "interaction"), ("pydevd", "do_wait_suspend")}
"""The module and function in which pdb and debugpy keep a stopped thread."""
_STUCK = (
    "A `def` handler was blocked for {:g} s. In a test, one handler runs at a time, and pauses when it reads or makes "
    "an external call through `work`. Do not hold a lock during such a call or wait for the test, and mock slow calls."
)


class OneThreadAtATime:
    """Stops the loop, and with it virtual time, until the running thread has made a request or ended."""

    def __init__(self, loop: Loop) -> None:
        self._loop = loop
        self._consumers: list[HandlerThreads] = []
        self._has_failed = False

    def add(self, threads: HandlerThreads) -> None:
        self._consumers.append(threads)
        threads.run_in_turn(self._wait)

    def _wait(self, paused: threading.Event) -> None:
        limit = _SECONDS_BESIDE_OTHERS if sum(each.in_use for each in self._consumers) > 1 else _SECONDS_ALONE
        if self._has_failed:
            paused.wait(_SECONDS_AFTER_FAILURE)
        elif not _wait_outside_debugger(paused, limit):
            self._has_failed = True
            self._loop.call_soon(_fail, limit)  # This ends the test. `verify` would repeat a handler's own failure.


def _wait_outside_debugger(event: threading.Event, seconds: float) -> bool:
    """Like `Event.wait`, but time at a breakpoint does not count."""
    while not event.wait(_POLL_SECONDS):
        seconds -= 0 if _is_at_breakpoint() else _POLL_SECONDS
        if seconds <= 0:
            return False
    return True


def _is_at_breakpoint() -> bool:
    return any(
        (frame.f_globals.get("__name__"), frame.f_code.co_name) in _DEBUGGER_PROMPTS
        for innermost in sys._current_frames().values()
        for frame, _ in traceback.walk_stack(innermost)
    )


def _fail(seconds: float) -> None:
    raise TimeoutError(_STUCK.format(seconds))
