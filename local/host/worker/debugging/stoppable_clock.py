"""A monotonic clock that stands still while the debugger has stopped the app, so that no timeout counts that time."""

import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import NamedTuple


class _State(NamedTuple):
    stops: tuple[tuple[float, float], ...] = ()
    """The reading of this clock at each finished stop, and the stop's length in real seconds."""
    lost: float = 0.0
    """The sum of those lengths."""
    stopped_at: float | None = None
    """The real time at which the current stop began."""


class StoppableClock:
    """Readers take no lock, because the debugger may suspend a thread while it reads."""

    def __init__(self, real: Callable[[], float]) -> None:
        self._real = real
        self._state = _State()
        self._stopped_threads = 0
        self._lock = threading.Lock()

    def monotonic(self) -> float:
        state, now = self._read()
        return (now if state.stopped_at is None else state.stopped_at) - state.lost

    def stopped_during_last(self, seconds: float) -> float:
        """Return the real seconds for which the clock has stood still during its own last `seconds`."""
        state, now = self._read()
        current = 0.0 if state.stopped_at is None else now - state.stopped_at
        since = now - current - state.lost - seconds
        return current + sum(length for reading, length in state.stops if reading >= since)

    @contextmanager
    def stopped(self) -> Iterator[None]:
        """Stand still for as long as any thread is inside this block."""
        with self._lock:
            self._stopped_threads += 1
            if self._state.stopped_at is None:
                self._state = self._state._replace(stopped_at=self._real())
        try:
            yield
        finally:
            with self._lock:
                self._stopped_threads -= 1
                stops, lost, stopped_at = self._state
                if not self._stopped_threads and stopped_at is not None:
                    length = self._real() - stopped_at
                    self._state = _State((*stops, (stopped_at - lost, length)), lost + length)

    def _read(self) -> tuple[_State, float]:
        while True:
            state, now = self._state, self._real()
            if state is self._state:
                return state, now
