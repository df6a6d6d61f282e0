"""The parameters of `make run`. `__main__.py` describes each."""

from collections.abc import Iterator
from dataclasses import dataclass
from random import Random


@dataclass(frozen=True, slots=True)
class Parameters:
    orders: int = 200
    duplicates: float = 0.3
    crashes: int = 2
    events: int = 2000
    seed: int = 1

    def random(self) -> Random:
        """A new generator, so that one scenario's draws do not affect another's."""
        return Random(self.seed)  # noqa: S311 - the seed must reproduce the run

    def errors(self) -> Iterator[str]:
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
