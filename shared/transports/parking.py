"""Parking, as a port: Event Hubs has no dead-letter queue, so what can never succeed is put where people find it."""

from collections.abc import AsyncIterator
from dataclasses import dataclass
from datetime import datetime
from typing import Protocol

from ..idempotency import Delivery, Reason


@dataclass(frozen=True, slots=True, kw_only=True)
class Position:
    """Where in the streams a delivery comes from: the same whenever it is read again."""

    hub: str
    """The event hub's name."""
    partition: str
    """The partition's id within the hub."""
    sequence_number: int
    """The event's number within the partition, given by the broker once and for good."""
    part: int = 0
    """Which of the CloudEvents in the event, from 0; 0 for an event that carries none."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ParkedEvent:
    """A delivery that can never succeed, with all that is needed to understand it, mend it and send it again."""

    consumer: str
    """Who rejected it."""
    position: Position
    """Where it came from."""
    delivery: Delivery
    """What came, body and properties included."""
    reason: Reason
    """Why it was rejected, from the library's closed list."""
    description: str
    """What a person needs to act."""
    discriminator: str = ""
    """Tells events apart that have the same position, id and body: a webhook's URL parameters and headers."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Kept:
    """What is known of a parked event without its content."""

    place: tuple[str, str]
    """Where it is kept."""
    version: str
    """Changes with every write."""
    consumer: str
    """Who rejected it."""
    reason: str
    """Why, from the library's closed list."""
    description: str
    """What a person needs to act."""
    position: Position
    """Where it came from."""
    message_id: str | None
    """The producer's id, as people read it."""
    body_bytes: int
    """Size of the body."""
    changed_at: datetime
    """When it was parked, or dealt with."""
    state: str | None
    """What was done about it; None while it waits for a person."""


class ParkingLot(Protocol):
    """Durable storage for parked events."""

    async def park(self, event: ParkedEvent) -> bool:
        """Keep an event; it is durable on return. Parking the same event again changes nothing.

        Answers whether it was new: false when it was there already, even if only because an answer was lost.
        Raises `TransientFailure` while that is not possible.
        """
        ...


class KeptEvents(Protocol):
    """Parked events for whoever looks after them."""

    def all(self) -> AsyncIterator[Kept]:
        """All of them, by consumer and in the order of their streams, also those that were dealt with."""
        ...

    async def opened(self, kept: Kept) -> Delivery:
        """What came, as the consumer got it."""
        ...

    async def mark(self, kept: Kept, state: str) -> bool:
        """Write down what was done about an event; false when somebody else has written since it was read."""
        ...
