"""Cancels a handler that runs for too long, and reports where it was waiting.

At `functionTimeout` the host kills the whole worker, with all its invocations and without any clean-up. So the library
ends a handler shortly before that.
"""

import asyncio
import math
from datetime import timedelta
from types import TracebackType
from typing import Any, NamedTuple

from ..config.consumer_config import ConsumerConfig
from ..diagnostics.blocked_loop import blocked_seconds
from ..diagnostics.code_locations import innermost_own_line
from ..errors import HandlerTimeout, TransientFailure
from ..handler_thread import HandlerThread
from ..hooks import StillRunning
from ..retries.classification import cancellations
from .pending_message import PendingMessage

_UNUSUALLY_LONG = 60.0
"""Seconds after which a running handler is first reported. It is reported again whenever its time has doubled."""
_OUT_OF_TIME = "The invocation ran out of time before this message could finish."


class Deadlines(NamedTuple):
    """The limits of one invocation, in the clock's monotonic seconds."""

    retries: float
    """No retry starts after this."""
    handlers: float
    """Handlers that are still running are cancelled."""


class TimeLimit:
    """A context manager around one run of a handler. `ends_at` is the invocation's deadline on the consumer's clock."""

    __slots__ = (
        "_blocked",
        "_cancellations",
        "_config",
        "_ends_at",
        "_limit",
        "_state",
        "_task",
        "_thread",
        "_timer",
        "_waited_at",
    )

    def __init__(self, message: PendingMessage, ends_at: float, thread: HandlerThread | None = None) -> None:
        config = message.config
        state = message.state
        self._config = config
        self._state = state
        self._limit = min(ends_at - config.clock.monotonic(), _seconds(config.timeout))
        self._ends_at = ends_at
        self._thread = thread
        self._waited_at: str | None = None
        self._blocked = blocked_seconds() if message.handler.effects else math.inf

    def __enter__(self) -> None:
        if self._limit <= 0:
            # A timeout still counts if its run was discarded because of an earlier message, and has left no time.
            raise self._state.timeout or TransientFailure(_OUT_OF_TIME)

        self._task = asyncio.current_task()
        self._cancellations = cancellations()
        self._schedule(0.0, _UNUSUALLY_LONG)

    def __exit__(self, _kind: object, error: BaseException | None, _traceback: TracebackType | None) -> None:
        self._timer.cancel()
        if self._waited_at is None or self._task is None:
            return
        if self._task.uncancel() > self._cancellations or error is None:
            return  # the invocation itself is being cancelled, or the handler has finished after all

        config = self._config
        if self._limit < min(_seconds(config.timeout), _seconds(config.invocation_limit) / 2):
            raise TransientFailure(_OUT_OF_TIME) from None  # other messages have used up the time

        self._state.timeout = HandlerTimeout(self._limit, self._waited_at)
        raise self._state.timeout.with_traceback(error.__traceback__) from None

    def _schedule(self, elapsed: float, next_report: float) -> None:
        due = min(next_report, self._limit)
        self._timer = asyncio.get_running_loop().call_later(due - elapsed, self._check, due)

    def _check(self, elapsed: float) -> None:
        if self._task is None:
            return

        place = (self._thread and self._thread.place()) or _waiting_at(self._task)
        if elapsed >= self._limit:
            # A handler with effects gets back, once, the time that it lost to a blocked event loop. Cancelling it could
            # leave a healthy call in doubt.
            lost = min(blocked_seconds() - self._blocked, self._limit, self._ends_at - self._config.clock.monotonic())
            if lost > 0:
                self._blocked = math.inf
                self._timer = asyncio.get_running_loop().call_later(lost, self._check, elapsed)
                return

            self._waited_at = place
            self._task.cancel()
            return

        self._schedule(elapsed, elapsed * 2)
        state = self._state
        self._config.hook(
            StillRunning(
                consumer=self._config.name,
                delivery=state.delivery,
                key=state.digest,
                identity=state.identity,
                seconds=elapsed,
                waiting_at=place,
            )
        )


def deadlines_of(config: ConsumerConfig[Any], retry_budget: float, started: float | None) -> Deadlines:
    now = config.clock.monotonic()
    handlers = (now if started is None else started) + _seconds(config.invocation_limit)
    return Deadlines(min(now + retry_budget, handlers), handlers)


def _seconds(limit: timedelta | float | None) -> float:
    if limit is None:
        return math.inf
    return limit.total_seconds() if isinstance(limit, timedelta) else limit


def _waiting_at(task: asyncio.Task[Any]) -> str:
    lines = []
    awaited = task.get_coro()
    while frame := getattr(awaited, "cr_frame", None):
        lines.append((frame, frame.f_lineno))
        awaited = getattr(awaited, "cr_await", None)
    return innermost_own_line(lines) or "an unknown place"
