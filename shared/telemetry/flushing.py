"""Exports the metrics of a worker that may be stopped before its next periodic export.

Flex Consumption can end an idle worker after 30 seconds, and the OpenTelemetry SDK exports once a minute. The worker
does not handle SIGTERM, so the SDK's export at exit does not run.
"""

import asyncio
import time
from collections.abc import Callable, Coroutine
from concurrent.futures import Future
from math import inf
from threading import Event, Lock, Thread
from typing import Any

from opentelemetry.metrics import get_meter_provider

from ..idempotency.clock import until_done
from .harmless import call_logging_errors

_DELAY_SECONDS = 10.0
_LONGEST_WAIT_SECONDS = 5.0


class Flusher:
    """Decides when the global meter provider is flushed. It never raises.

    All flushes run on one daemon thread, because the Azure Monitor exporter ignores the flush's timeout and can block
    for minutes. Without an OpenTelemetry SDK, the thread does not start.
    """

    def __init__(
        self,
        monotonic: Callable[[], float] = time.monotonic,
        sleep: Callable[[float], Coroutine[Any, Any, None]] = asyncio.sleep,
    ) -> None:
        self._monotonic = monotonic
        self._sleep = sleep
        self._idle_due = inf
        self._urgent_due = inf
        self._requested: Future[None] | None = None
        """The next flush, if a caller of `flush` has asked for one. All such callers share it."""
        self._is_running = False
        self._next_start_attempt = -inf
        """Infinite once the thread runs. Looking for an SDK costs too much to do it for every measurement."""
        self._lock = Lock()
        self._wake = Event()

    def schedule(self, urgent: bool = False) -> None:
        """Schedule a flush. Call this after recording a measurement.

        Each call postpones the flush, so that a busy worker makes no extra exports. The flush of an `urgent`
        measurement is not postponed.
        """
        # Every message runs this, so it takes no lock and does not wake the thread, which never sleeps past the delay.
        self._idle_due = due = self._monotonic() + _DELAY_SECONDS
        if urgent and self._urgent_due == inf:
            self._urgent_due = due
        if due >= self._next_start_attempt:
            self._next_start_attempt = due + _DELAY_SECONDS
            call_logging_errors(self._start)

    async def flush(self) -> None:
        """Flush now, and wait at most five seconds for the export."""
        if not call_logging_errors(self._start):
            return
        with self._lock:
            requested = self._requested = self._requested or Future()
        self._wake.set()
        await until_done(asyncio.wrap_future(requested), self._sleep(_LONGEST_WAIT_SECONDS))

    def flush_if_due(self) -> float:
        """Do one step of the thread's work, and return the seconds until the next step."""
        with self._lock:
            requested, self._requested = self._requested, None
        remaining = min(self._idle_due, self._urgent_due) - self._monotonic()
        if remaining > 0 and not requested:
            return min(remaining, _DELAY_SECONDS)
        # Reset these first, so that a measurement that is recorded during the export gets another flush.
        self._idle_due = self._urgent_due = inf
        call_logging_errors(_force_flush)
        if requested:
            requested.set_result(None)
        return 0.0

    def _start(self) -> bool:
        """Start the thread if it is needed, and return whether it runs."""
        with self._lock:
            if not self._is_running and hasattr(get_meter_provider(), "force_flush"):
                Thread(target=self._run, name="idempotency-flush", daemon=True).start()
                self._is_running = True
            if self._is_running:
                self._next_start_attempt = inf
            return self._is_running

    def _run(self) -> None:
        while True:
            self._wake.clear()
            self._wake.wait(self.flush_if_due())


def _force_flush() -> None:
    get_meter_provider().force_flush()  # type: ignore[attr-defined]  # Only the SDK's provider has this method.


FLUSHER = Flusher()
"""A process has one global meter provider, so all instances of `Telemetry` share one flusher."""
