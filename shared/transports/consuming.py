"""Defines the interface through which the Service Bus and Event Hubs transports call a consumer."""

from collections.abc import Sequence
from typing import Protocol

from ..idempotency import Delivery, Hook, Outcome


class Consumes(Protocol):
    """A consumer, as the transports use it. `IdempotentConsumer` and `LatestStateConsumer` implement this protocol."""

    @property
    def name(self) -> str:
        """The consumer's name in logs and telemetry."""
        ...

    @property
    def max_body_bytes(self) -> int:
        """The size limit for a message body. A larger body is rejected without being parsed."""
        ...

    @property
    def hook(self) -> Hook:
        """The callback that receives telemetry events."""
        ...

    async def consume_all(self, deliveries: Sequence[Delivery], *, patience: float) -> list[Outcome]:
        """Process the messages and return their outcomes in order. If this raises, all of them must be redelivered.

        `patience` is the number of seconds for which failures are retried.
        """
        ...
