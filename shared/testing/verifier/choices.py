"""Chooses which call runs next, and whether to inject a fault, at each step of one run of `verify`.

The choices are recorded, and replaying them reproduces the run.
"""

from collections.abc import Sequence
from random import Random

FAULT_RATE = 0.12
"""The probability that a randomized run of `verify` injects a fault, at each step where one is possible."""


class Choices:
    """Decides what happens next in a simulated run, by picking the index of one of the available options.

    It first replays the indexes in `given`. After that it picks at random, or always picks 0 if `random` is None.
    """

    def __init__(self, given: Sequence[int] = (), random: Random | None = None, fault_rate: float = FAULT_RATE) -> None:
        self._fault_rate = fault_rate
        self._given = given
        self._random = random
        self.picked: list[int] = []
        """The index that was picked at each decision."""
        self.counts: list[int] = []
        """The number of options that each decision had."""

    def pick(self, count: int, faults: int = 0) -> int:
        """Return an index below `count`. The last `faults` options are those that inject a fault.

        If there is only one option, the choice is not recorded.
        """
        if count == 1:
            return 0
        position = len(self.picked)
        if position < len(self._given):
            choice = self._given[position] if self._given[position] < count else 0
        elif self._random is None:
            choice = 0
        elif faults and (faults == count or self._random.random() < self._fault_rate):
            choice = self._random.randrange(count - faults, count)
        else:
            choice = self._random.randrange(count - faults)
        self.picked.append(choice)
        self.counts.append(count)
        return choice

    @property
    def short(self) -> tuple[int, ...]:
        """The picked indexes without trailing zeros. A replay does not need those, because it picks 0 by default."""
        end = len(self.picked)
        while end and not self.picked[end - 1]:
            end -= 1
        return tuple(self.picked[:end])


def seeded(*parts: object) -> Random:
    """Return a random generator that is seeded from `parts`, with the same sequence on every machine and process."""
    return Random(" ".join(map(str, parts)))  # noqa: S311 - not used for security
