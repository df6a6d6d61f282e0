"""The interfaces for parking: storing rejected events for an operator, since Event Hubs has no dead-letter queue."""

from collections.abc import AsyncIterator
from dataclasses import dataclass
from datetime import datetime
from typing import Protocol

from ..idempotency import Delivery, Reason


@dataclass(frozen=True, slots=True, kw_only=True)
class Position:
    """A delivery's position in an event hub. It is the same each time the event is read."""

    hub: str
    partition: str
    sequence_number: int
    """Assigned by the broker within the partition, and never changed."""
    part: int = 0
    """The index of the CloudEvent within the event, from 0. It is also 0 for an event without CloudEvents."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ParkedEvent:
    """A rejected delivery, with everything that an operator needs to diagnose, fix and resubmit it."""

    consumer: str
    """The name of the consumer that rejected the event."""
    position: Position
    delivery: Delivery
    """The complete delivery, including body and properties."""
    reason: Reason
    description: str
    """Explains the rejection to an operator."""
    discriminator: str = ""
    """Distinguishes events with the same position, id and body. A webhook sets it from URL parameters and headers."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Kept:
    """The summary of a parked event, without its body and properties."""

    place: tuple[str, str]
    """The partition key and row key of its table row."""
    version: str
    """The row's ETag."""
    consumer: str
    """The name of the consumer that rejected the event."""
    reason: str
    """The value of a `Reason`."""
    description: str
    """Explains the rejection to an operator."""
    position: Position
    message_id: str | None
    """The producer's id, in a form for display."""
    body_bytes: int
    changed_at: datetime
    """When the event was parked, or when its state last changed."""
    state: str | None
    """What an operator did with the event, such as resubmitting it. None while it is unresolved."""


class ParkingLot(Protocol):
    """Durable storage for parked events."""

    async def park(self, event: ParkedEvent) -> bool:
        """Store an event durably. Parking the same event again changes nothing.

        Returns False if the event was already stored, which includes a write whose response was lost. Raises
        `TransientFailure` if the storage is unavailable.
        """
        ...


class KeptEvents(Protocol):
    """Access to parked events for the operator commands."""

    def all(self) -> AsyncIterator[Kept]:
        """Yield every parked event, including resolved ones, ordered by consumer and position."""
        ...

    async def opened(self, kept: Kept) -> Delivery:
        """Load the delivery as the consumer received it."""
        ...

    async def mark(self, kept: Kept, state: str) -> bool:
        """Record what was done with an event. Returns False if its row has changed since it was read."""
        ...
