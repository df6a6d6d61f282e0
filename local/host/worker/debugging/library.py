"""Adjusts the two rules of the library that a stopped monotonic clock does not cover.

The library must not know that it runs locally, so the changes are made from here, to the copy that the app imported.
"""

import sys
from datetime import timedelta
from typing import Any

from .stoppable_clock import StoppableClock


def adjust(clock: StoppableClock) -> None:
    """Call this once, after the app has been imported."""
    for name, module in list(sys.modules.items()):
        if name.endswith(".idempotency.config.effects"):
            _extend_claims(module.Claims, clock)
        elif name.endswith(".idempotency.handlers.crashes"):
            # Saving a file at a breakpoint ends the worker in the middle of a run, which would count as a crash.
            module.Crashes.must_record = lambda _self, _delivery: False


def _extend_claims(claims: Any, clock: StoppableClock) -> None:
    """A claim expires by the calendar, and is not renewed during a stop. Count the stop as clock skew.

    Otherwise a copy of the message, or the timer that reconciles effects, would take over the stopped run's claim.
    """
    declared = claims.skew

    def skew(self: Any) -> timedelta:
        own: timedelta = declared.__get__(self)
        return own + timedelta(seconds=clock.stopped_during_last((self.lease + own).total_seconds()))

    claims.skew = property(skew, declared.__set__)
