"""The interface that transports need from a consumer."""

from collections.abc import Sequence
from typing import Protocol

from ..idempotency import Delivery, Hook, Outcome


class Consumes(Protocol):
    """Implemented by `IdempotentConsumer` and `LatestStateConsumer`."""

    @property
    def name(self) -> str:
        """The consumer's name in logs and telemetry."""
        ...

    @property
    def max_body_bytes(self) -> int:
        """Larger bodies are rejected without parsing."""
        ...

    @property
    def hook(self) -> Hook:
        """Receives telemetry events."""
        ...

    async def consume_all(self, deliveries: Sequence[Delivery], *, patience: float) -> list[Outcome]:
        """Return the outcomes in the order of the deliveries. An exception means that they must be redelivered."""
        ...
