"""Tracks one delivery from its arrival to its outcome."""

import math
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass

from ..clock import Clock
from ..delivery import Delivery
from ..diagnostics.description import LONGEST_DESCRIPTION, advice, described, joined
from ..diagnostics.encoded_twice import ENCODED_TWICE, is_encoded_twice
from ..diagnostics.exception_text import is_library_error
from ..diagnostics.recorded_calls import WorkInCall
from ..diagnostics.remedies import explain_misused_delivery
from ..errors import (
    Contended,
    Failed,
    HandlerTimeout,
    Malformed,
    NoStableKey,
    Rejection,
    Released,
    Superseded,
    TooOldToCompare,
    TransientFailure,
    Uncertain,
    Unstorable,
    UnstorableValue,
    Unwanted,
)
from ..hooks import DeliveryEnded, Hook, Retrying
from ..keys.key import DeduplicationKey
from ..outcome import Busy, Ignored, Outcome, Processed, Rejected, Stale


@dataclass(frozen=True, slots=True)
class Turn:
    """A message may run although its session is blocked. If it is the first in the list, its commit removes it."""

    session_id: str | None
    """The session that owns the list, or None for the partition's list."""
    vacated: range = range(0)
    """The slots that can be deleted after the commit."""
    may_have_repeat: bool = False
    """Whether the partition's list may still have the message after the commit."""
    passes_first: bool = False
    """Whether the message is a strict version that the first one waits for. Its commit then changes no list."""


@dataclass(slots=True, eq=False)
class DeliveryState:
    """After each try, a delivery has either an outcome or an error."""

    delivery: Delivery
    received: Delivery
    """The object that the caller passed in, which the hook gets back. `delivery` may have another identity."""
    key: DeduplicationKey | None = None
    """None until the delivery has been identified."""
    partition: str | None = None
    attempt_id: str | None = None
    outcome: Outcome | None = None
    error: BaseException | None = None
    rejected_for: BaseException | None = None
    """The exception that led to a rejection as `Failed` or `Uncertain`."""
    behind: "DeliveryState | None" = None
    """The failed delivery that this one waits for. A waiting delivery has that one's error."""
    made_calls: bool = False
    """Whether the delivery's commit recorded an external call."""
    lost_commit_response: bool = False
    """Whether a commit of this try got no response."""
    is_released: bool = False
    turn: Turn | None = None
    """Set if a blocked session waited for this message first, or let it pass."""
    timeout: HandlerTimeout | None = None
    """Set if the handler has timed out for this delivery in this invocation."""
    misuse: WorkInCall | None = None
    """Set if a run used `work` inside a recorded function. It also ends later runs, which skip that function."""
    handler_ended_at: float = -math.inf
    """When the handler last returned or raised for this delivery, in monotonic seconds."""
    name: str | None = None
    """Its name in the retry history, kept so that a waiting event is not hashed again on every try."""

    @property
    def is_open(self) -> bool:
        return self.outcome is None and self.error is None

    @property
    def is_identified(self) -> bool:
        return self.attempt_id is not None

    @property
    def waits_for_identification(self) -> bool:
        """Whether the delivery waits for another one that could not be identified."""
        return self.behind is not None and not self.behind.is_identified

    @property
    def may_have_committed(self) -> bool:
        """Whether this try has committed, or has sent a commit that may have succeeded."""
        return isinstance(self.outcome, Processed) or self.lost_commit_response

    @property
    def has_failed(self) -> bool:
        """Whether the delivery ended with an error, or was rejected."""
        return self.error is not None or isinstance(self.outcome, Rejected)

    @property
    def digest(self) -> str | None:
        return self.key.digest if self.key else None

    @property
    def identity(self) -> str | None:
        """The text that names the message in logs, or None if the message has a message id or no key."""
        return self.key.text if self.key and not self.received.message_id else None

    @property
    def cause(self) -> "DeliveryState":
        """The delivery that this one waits for, or this delivery if it is not waiting."""
        return self.behind or self

    @property
    def own_failure(self) -> Exception | None:
        """The exception of the delivery's last try, unless a database outage or an earlier delivery caused it."""
        error = self.error
        if error is None or self.behind:
            return None

        is_outage = isinstance(error, TransientFailure) and error.is_outage
        return error if isinstance(error, Exception) and not is_outage else None

    @property
    def unexpected_error(self) -> Exception | None:
        """The delivery's `own_failure`, unless that is a `TransientFailure`."""
        if self.error is None or self.behind or isinstance(self.error, TransientFailure):
            return None
        return self.own_failure

    def fail(self, error: Exception) -> None:
        """End the try with an exception. An exception that no retry can cure becomes the outcome."""
        match final_form(error):
            case Rejection(reason=reason, description=description, http_status=http_status):
                if self._could_not_be_read(error) and is_encoded_twice(self.delivery.body):
                    description = joined(f"{ENCODED_TWICE} ", description)
                self.outcome = Rejected(
                    reason,
                    described(description).edited(lambda text: text[:LONGEST_DESCRIPTION]),
                    is_from_library=error.__traceback__ is None or is_library_error(error),
                    http_status=http_status,
                    leaves_gap=not isinstance(error, TooOldToCompare),
                )
                self.rejected_for = error.__cause__ if isinstance(error, Failed | Uncertain) else None
                self.error = None
            case Superseded():
                self.outcome = Stale(str(error))
                self.error = None
            case Unwanted():
                self.outcome = Ignored(str(error))
                self.error = None
            case _:
                explain_misused_delivery(error)
                self.outcome = None
                self.error = error

    def _could_not_be_read(self, error: Exception) -> bool:
        """Whether the body was invalid, or a function such as `identity` kept raising for it."""
        return isinstance(error, Malformed | NoStableKey) or (isinstance(error, Failed) and not self.is_identified)

    def wait_for(self, earlier: "DeliveryState") -> None:
        """End the try without a commit, so that this delivery does not overtake `earlier`, which will be retried."""
        self.behind = earlier
        self.outcome = None
        self.error = earlier.error

    def reopen(self) -> None:
        self.behind = self.outcome = self.error = None
        self.lost_commit_response = False

    def retrying(self, consumer: str, cause: Exception, delay: float, *, released: bool = False) -> Retrying:
        return Retrying(
            consumer=consumer,
            delivery=self.delivery,
            key=self.digest,
            identity=self.identity,
            cause=cause,
            delay=delay,
            released=released,
        )

    @property
    def reported_outcome(self) -> Outcome | None:
        return Busy(str(self.error)) if isinstance(self.error, Contended) and not self.is_released else self.outcome

    def result(self) -> Outcome:
        """Return the outcome, or raise the exception that ended the last try."""
        if self.is_released:
            raise Released("The message is redelivered when its lock expires.") from self.error

        outcome = self.outcome or self.reported_outcome
        if outcome:
            return outcome
        raise self.error or AssertionError("A delivery ends with an outcome or an exception.")


def final_form(error: Exception) -> Exception:
    """Convert `Unstorable` to a rejection. `Unstorable` is a `ValueError`, because callers of a store expect that."""
    if not isinstance(error, Unstorable):
        return error

    failed = Failed(joined(str(error), advice(" Fix the handler or the message.")))
    if isinstance(error, UnstorableValue):
        failed.http_status = 400
    return failed


@contextmanager
def reporting(states: Sequence[DeliveryState], consumer: str, clock: Clock, hook: Hook) -> Iterator[None]:
    """Report `DeliveryEnded` for each delivery when the block ends, also if the block is cancelled or raises."""
    started = clock.monotonic()
    try:
        yield
    except BaseException as error:
        for state in states:
            state.error = None if state.outcome else error
        raise
    finally:
        seconds = clock.monotonic() - started
        for state in states:
            outcome = state.outcome or state.reported_outcome
            behind = None if outcome else state.behind
            hook(
                DeliveryEnded(
                    consumer=consumer,
                    delivery=state.received,
                    key=state.digest,
                    identity=state.identity,
                    attempt_id=state.attempt_id,
                    outcome=outcome,
                    error=None if outcome else state.error,
                    seconds=seconds,
                    cause=state.rejected_for if isinstance(outcome, Rejected) else None,
                    behind=behind.received if behind else None,
                )
            )
