"""What a person can ask of a run, under the names that `make run` gives it."""

from collections.abc import Iterator
from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Parameters:
    """The size of a run, and the seed of all that is left to chance."""

    orders: int = 200
    """How many orders are placed."""
    duplicates: float = 0.3
    """Share of messages that are sent twice, 0 to 1."""
    crashes: int = 2
    """How often the worker is killed: at most once per order. The scenarios share each kill."""
    events: int = 2000
    """How many events are sent in all; 0 leaves the stream out."""
    seed: int = 1
    """The same seed sends the same messages."""

    def faults(self) -> Iterator[str]:
        """What makes no sense, one sentence each, with the parameter and its value."""
        if self.orders < 1:
            yield f"ORDERS={self.orders}: at least 1 order is needed."
        if not 0 <= self.duplicates <= 1:
            yield f"DUPLICATES={self.duplicates:g}: must be between 0 and 1."
        if self.crashes < 0:
            yield f"CRASHES={self.crashes}: must be at least 0."
        if self.crashes > self.orders >= 1:
            yield f"CRASHES={self.crashes}: at most one per order, and ORDERS={self.orders}."
        if self.events < 0:
            yield f"EVENTS={self.events}: must be at least 0, which skips the Event Hubs scenarios."
