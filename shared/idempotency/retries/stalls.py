"""Logs one warning when failures hold a hub partition or all of a worker's sessions. It decides nothing."""

import logging
from collections import OrderedDict
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass

from ..clock import Clock
from ..diagnostics.log_fields import log_with_fields
from .delivery_state import DeliveryState
from .history import RecordName, record_name

_REPORTED_AFTER = 120.0
"""Seconds after which a failure is a stall. The retry policy rejects a single bad message sooner."""
_MAX_FAILING = 1_000
"""A message that ends in another worker is never seen again. Beyond this number, the longest unseen is forgotten."""
_logger = logging.getLogger("idempotency")


def ways_out(*, sessions: bool) -> str:
    """Return the advice that the log and `status` give for a stall."""
    advice = (
        "Fix the cause, raise Refused for a message that cannot succeed, or shorten Holding.longest, which does not "
        "apply while the database is down, or while all external calls fail."
    )
    for_sessions = (
        " Nor does it apply to a session whose partition is full. "
        "If only some sessions fail, you can also raise maxConcurrentSessions in host.json."
    )
    return advice + for_sessions if sessions else advice


@dataclass(slots=True, eq=False)
class _Failing:
    """A batch, or a session's message, for which an invocation has failed."""

    since: float
    is_reported: bool = False


class Stalls:
    """Serves all invocations of one consumer in this process."""

    def __init__(self, consumer: str, clock: Clock) -> None:
        self._consumer = consumer
        self._clock = clock
        self._failing: OrderedDict[RecordName, _Failing] = OrderedDict()
        self._running_again: set[_Failing] = set()

    @contextmanager
    def watching(self, states: Sequence[DeliveryState], sessions: int | None) -> Iterator[None]:
        """Wrap an invocation. `sessions` is how many this process can hold at once, or None on an event hub."""
        started = self._clock.monotonic()
        first = states[0]
        known = self._failing.pop(record_name(first), None) if self._failing else None

        if known:
            self._running_again.add(known)
        try:
            yield
        finally:
            if known:
                self._running_again.remove(known)

        if any(state.error for state in states):
            failing = known or _Failing(started)
            self._failing[record_name(first)] = failing
            if len(self._failing) > _MAX_FAILING:
                self._failing.popitem(last=False)
            self._report_if_stalled(failing, sessions)

    def _report_if_stalled(self, failing: _Failing, sessions: int | None) -> None:
        holders = {failing, *self._running_again} if sessions else {failing}
        if len(holders) < (sessions or 1) or all(holder.is_reported for holder in holders):
            return

        seconds = self._clock.monotonic() - max(holder.since for holder in holders)
        if seconds < _REPORTED_AFTER:
            return

        for holder in holders:
            holder.is_reported = True

        held = f"all sessions that this worker can take ({sessions})" if sessions else "a hub partition"
        with suppress(Exception):  # A broken log handler must not fail a message.
            log_with_fields(
                _logger,
                logging.WARNING,
                {"event": "Stalled", "consumer": self._consumer},
                "%s: failures have held %s for %.0f s, and other messages must wait. %s",
                self._consumer,
                held,
                seconds,
                ways_out(sessions=bool(sessions)),
            )
