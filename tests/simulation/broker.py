"""The broker: hands out copies until they are settled, at least once, and in any order."""

from dataclasses import dataclass, field

from shared.idempotency import Outcome

from .plan import Consumer, Message


@dataclass(eq=False, slots=True)
class Copy:
    """One message on its way to one consumer."""

    message: Message
    consumer: Consumer
    attempt: int = 1
    """How often it was delivered, with the next delivery."""
    outcome: Outcome | None = None
    """What it was settled with."""
    is_exhausted: bool = False
    """Whether the broker has dead-lettered it, because its last delivery was not settled."""

    def __str__(self) -> str:
        message = f"{self.message.partition}/{self.message.id}:{self.message.content}"
        return f"{message} of {self.consumer.name} ({self.attempt})"


@dataclass(slots=True)
class Broker:
    """What waits for delivery. Copies that are being processed are in nobody's list: their locks are with the calls."""

    max_deliveries: int | None = None
    waiting: list[Copy] = field(default_factory=list)
    sent: list[Copy] = field(default_factory=list)
    """All copies there ever were."""

    def send(self, message: Message, consumers: tuple[Consumer, ...]) -> None:
        """Take a message in, a copy for each consumer."""
        copies = [Copy(message, consumer, message.earlier_deliveries + 1) for consumer in consumers]
        self.waiting += copies
        self.sent += copies

    def take(self, position: int) -> list[Copy]:
        """The copy at a position, with those behind it that its consumer takes in the same call."""
        first = self.waiting[position]
        taken = [copy for copy in self.waiting[position:] if copy.consumer is first.consumer]
        if self.max_deliveries:  # A batch from a queue is the body of one message, so it has one delivery count.
            taken = [copy for copy in taken if copy.attempt == first.attempt]
        taken = taken[: first.consumer.batch]
        self.waiting = [copy for copy in self.waiting if copy not in taken]
        return taken

    def give_back(self, copies: list[Copy]) -> None:
        """Deliver again: they were not settled."""
        for copy in copies:
            if copy.attempt == self.max_deliveries:
                copy.is_exhausted = True
            else:
                copy.attempt += 1
                self.waiting.append(copy)
