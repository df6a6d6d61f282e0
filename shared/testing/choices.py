"""Numbers that decide everything: the same numbers, the same run."""

from collections.abc import Sequence
from random import Random

FAULT_RATE = 0.12
"""How often a random schedule lets something go wrong, at a point where something may."""


class Choices:
    """Picks by number: first as given, then at random, or always the first option when there is no randomness."""

    def __init__(self, given: Sequence[int] = (), random: Random | None = None) -> None:
        self._given = given
        self._random = random
        self.picked: list[int] = []
        """What was picked, position by position."""
        self.counts: list[int] = []
        """Of how many options."""

    def pick(self, count: int, faults: int = 0) -> int:
        """One of `count` options, the last `faults` of which are faults. A single option is no choice and no number."""
        if count == 1:
            return 0
        position = len(self.picked)
        if position < len(self._given):
            choice = self._given[position] if self._given[position] < count else 0
        elif self._random is None:
            choice = 0
        elif faults and (faults == count or self._random.random() < FAULT_RATE):
            choice = self._random.randrange(count - faults, count)
        else:
            choice = self._random.randrange(count - faults)
        self.picked.append(choice)
        self.counts.append(count)
        return choice

    @property
    def short(self) -> tuple[int, ...]:
        """What was picked, without the zeros at the end: they are what is picked anyway."""
        end = len(self.picked)
        while end and not self.picked[end - 1]:
            end -= 1
        return tuple(self.picked[:end])


def seeded(*parts: object) -> Random:
    """Randomness that is the same for the same parts, on every machine and in every process."""
    return Random(" ".join(map(str, parts)))  # noqa: S311 - for searching, not for secrets
