"""Tracks the current function invocation: the messages that it received, and their outcomes so far."""

from collections.abc import Sequence
from contextvars import ContextVar
from dataclasses import dataclass, field

from ..idempotency import Delivery, DeliveryEnded


@dataclass(slots=True)
class Underway:
    """The messages that one function invocation received, and their outcomes so far."""

    consumer: str
    deliveries: Sequence[Delivery]
    ended: list[DeliveryEnded] = field(default_factory=list)
    """One telemetry event, with the outcome, for each message that has finished processing so far."""
    finished: bool = False
    """Whether the function has returned. A background task that it started may still be running."""

    @property
    def only(self) -> Delivery | None:
        """The message that the invocation received, or None unless it received exactly one."""
        return self.deliveries[0] if len(self.deliveries) == 1 else None

    def end_of(self, delivery: Delivery) -> DeliveryEnded | None:
        """Return the telemetry event with this message's outcome, or None if the message is still being processed."""
        return next((end for end in self.ended if end.delivery is delivery), None)


UNDERWAY: ContextVar[Underway | None] = ContextVar("underway", default=None)
"""The current invocation. Each invocation runs in its own task, and the tasks that it starts inherit the value."""


def underway() -> Underway | None:
    """Return the current invocation, or None outside an invocation."""
    return UNDERWAY.get()
