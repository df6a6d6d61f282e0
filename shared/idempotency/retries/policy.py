"""The retry policy: what happens next to a message that has failed. docs/failures.md explains it to users.

A database outage is not decided here. During an outage every message waits, and none is released or rejected.
"""

from dataclasses import dataclass
from datetime import timedelta
from enum import Enum, auto

from ..diagnostics.code_locations import place_of
from ..errors import Failed, TransientFailure, Unresolved

RESERVED_DELIVERIES = 10
"""A message waits inside its invocation during its last ten deliveries, so that it still outlasts an outage."""
SHORTEST_LOCK = timedelta(seconds=20)
"""A released message returns when its lock expires. With a shorter lock it would use up its deliveries too fast."""
MAX_RELEASES = 10_000
"""Releases without a success in between. The host keeps a little memory for each until its connection closes."""


class _DefaultSeconds(float):
    """Distinguishes the default from the same number when a caller passes it."""


class _DefaultTries(int):
    """Distinguishes the default from the same number when a caller passes it."""


_SECONDS, _TRIES = _DefaultSeconds(60), _DefaultTries(3)


@dataclass(frozen=True, slots=True)
class Holding:
    """The limits for retrying a message whose handler keeps failing. Pass it as a decorator's `holding=`."""

    seconds: float = _SECONDS
    """How long an unexpected exception is retried inside one invocation, unless the trigger allows less time."""
    tries: int = _TRIES
    """After this many invocations, the message is rejected as `Failed` if others have succeeded in the meantime."""
    longest: timedelta = timedelta(hours=1)
    """After this time a failing message is rejected even if nothing else has succeeded, unless the database is down."""
    release: bool = True
    """Whether a busy queue or subscription may stop waiting for a failing message, to make room for others. The message
    comes back when its lock expires. Setting `seconds` or `tries` turns this off."""

    def __post_init__(self) -> None:
        if not self.seconds >= 0 or self.tries < 1 or self.longest <= timedelta():
            raise ValueError("Holding needs seconds >= 0, tries >= 1 and a positive duration for longest.")

    @property
    def allows_release(self) -> bool:
        """Whether `release` is true, and neither `seconds` nor `tries` was set."""
        return self.release and isinstance(self.seconds, _DefaultSeconds) and isinstance(self.tries, _DefaultTries)


@dataclass(frozen=True, slots=True, kw_only=True)
class QueueLimits:
    """The settings of a queue or subscription, and of the Functions host, that decide whether to release a message."""

    max_deliveries: int
    lock: timedelta
    slots: int = 16
    """How many messages the host passes to this function in this process at a time."""
    prefetch_count: int | None = 0
    """None if the host's settings could not be read."""

    @property
    def obstacle(self) -> str | None:
        """Why no message can be released, and what to change. None if releasing is safe."""
        if self.prefetch_count is None:
            return "prefetchCount is unknown, because the host's settings could not be read. Check host.json."
        if self.prefetch_count:
            return f"prefetchCount is {self.prefetch_count}. Set it to 0 in host.json or in the app settings."
        if self.max_deliveries < RESERVED_DELIVERIES:
            return f"maxDeliveryCount is {self.max_deliveries}. Raise it to 100 in Azure and in topology.json."
        if self.lock < SHORTEST_LOCK:
            return f"lockDuration is below {SHORTEST_LOCK.seconds} seconds. Raise it in Azure and in topology.json."
        return None

    @property
    def advice(self) -> str | None:
        """Like `obstacle`, but also covers an entity on which only transient failures cannot be released."""
        if self.max_deliveries != RESERVED_DELIVERIES:
            return self.obstacle
        too_few = (
            f"maxDeliveryCount is {self.max_deliveries}, which is too low to release a transient failure. "
            "Raise it to 100 in Azure and in topology.json."
        )
        return f"{self.obstacle} Also, {too_few}" if self.obstacle else too_few


class Action(Enum):
    WAIT = auto()
    """Pause, and try again inside this invocation."""
    RELEASE = auto()
    """Return without settling the message. It is redelivered when its lock expires."""
    ABANDON = auto()
    """End the invocation with the failure. The message is redelivered at once."""
    REJECT = auto()
    """Dead-letter or park the message."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Situation:
    """What is known about a failing message."""

    unexpected: bool
    """Whether it raised an unexpected exception. Otherwise the failure is transient."""
    budget_spent: bool
    """Whether this invocation has no time left for another try."""
    waited: float = 0.0
    """Seconds since it first failed, or since its last release."""
    invocations: int = 1
    """The invocations in which it has raised an unexpected exception in this process."""
    blamed: bool = False
    """Whether it failed in this process both before and after another message succeeded."""
    rejected_before: bool = False
    """Whether it has been rejected already, and is back because its batch runs again."""
    known_fault: bool = False
    """Whether another event of its stream was recently rejected for the same exception at the same place."""
    provider_down: bool = False
    """Whether an external call failed, and the calls of other messages are failing too."""
    busy_queue: QueueLimits | None = None
    """Set if the message may be released, and at least half of the function's slots are in use."""
    deliveries: int = 1
    age: float = 0.0
    """Seconds since the broker accepted it."""
    others_succeed: bool = False
    """Whether most first deliveries in this process committed during the last lock period."""


def decide(failing: Situation, holding: Holding) -> Action:
    """Choose the next action for a failing message. The first rule that matches decides."""
    longest = holding.longest.total_seconds()
    at_fault = failing.unexpected and failing.blamed
    if (at_fault and failing.known_fault) or (failing.unexpected and failing.rejected_before):
        return Action.REJECT
    if queue := failing.busy_queue:
        deliveries_left = queue.max_deliveries - failing.deliveries
        failing_for = min(failing.age, (failing.deliveries - 1) * queue.lock.total_seconds())
        if failing.others_succeed and at_fault and failing.deliveries >= RESERVED_DELIVERIES:
            return Action.REJECT
        if failing.others_succeed and failing_for >= longest and not failing.provider_down:
            return Action.REJECT
        # If nothing succeeds without the provider, a release would only use up deliveries sooner than waiting does.
        if deliveries_left >= RESERVED_DELIVERIES and (failing.others_succeed or not failing.provider_down):
            return Action.RELEASE
        if failing.others_succeed and failing.unexpected and deliveries_left > 0:
            return Action.RELEASE
    if not failing.budget_spent:
        return Action.WAIT
    if at_fault and failing.invocations >= holding.tries:
        return Action.REJECT
    if failing.waited >= longest and not failing.provider_down:
        return Action.REJECT
    return Action.ABANDON


# What an operator reads when the retry policy rejects a message. No text quotes the message.


def gave_up(failure: TransientFailure, *, after: str) -> Failed:
    if failure.waits_for:
        what = f"Waiting for {failure.waits_for}"
    elif isinstance(failure, Unresolved):
        what = str(failure).removesuffix(".")
    else:
        what = place_of(failure.__cause__ if isinstance(failure.__cause__, Exception) else failure)
    return Failed(f"{what}; gave up after {after}. Fix the cause, then resubmit.")


def kept_failing(error: Exception, invocations: int, *, others_succeeded: bool) -> Failed:
    others = "other messages" if others_succeeded else "no other message"
    return _unexpected(error, f"failed in {invocations} invocations while {others} succeeded")


def same_fault(error: Exception) -> Failed:
    return _unexpected(error, "an earlier event was rejected for the same exception")


def _unexpected(error: Exception, why: str) -> Failed:
    return Failed(f"{place_of(error)}; {why}. Fix the handler or the message, then resubmit.")
