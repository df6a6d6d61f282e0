"""Schedules the tries of one failing delivery within the retry budget of its invocation."""

from ..errors import TransientFailure
from .backoff import Backoff
from .config import RetryConfig

_FIRST_PAUSE, _LONGEST_PAUSE = 1.0, 15.0
"""Seconds before an unexpected exception is tried again. The pause doubles with every try."""


class Pauses:
    def __init__(self, config: RetryConfig, started: float, deadline: float) -> None:
        """`started` and `deadline` are those of the invocation, in the clock's monotonic seconds."""
        self.current: float | None = None
        """The seconds between the last failure and the next try. None if there is no next try."""
        self.unexpected_failures = 0
        self._clock = config.clock
        self._backoff = Backoff(deadline, config.clock, config.random)
        self._unexpected_deadline = min(started + config.holding.seconds, deadline)
        self._next_unexpected = _FIRST_PAUSE
        self._failed_at = 0.0

    def start(self, error: Exception, *, is_known_fault: bool) -> None:
        """Begin the pause after a failure, if the retry budget has room for another try."""
        self._failed_at = self._clock.monotonic()
        if isinstance(error, TransientFailure):
            self.current = self._backoff.next_delay(error)
            return
        self.unexpected_failures += 1
        if is_known_fault and self.unexpected_failures == 1:
            self.current = 0.0  # a second failure may be enough to reject it
            return
        pause, self._next_unexpected = self._next_unexpected, min(self._next_unexpected * 2, _LONGEST_PAUSE)
        self.current = pause if self._failed_at + pause < self._unexpected_deadline else None

    def seconds_left(self) -> float | None:
        return None if self.current is None else self.current - (self._clock.monotonic() - self._failed_at)
