"""From numbers that fail to the fewest and smallest that still do."""

from collections.abc import Callable, Iterator

type Numbers = tuple[int, ...]
type Fails = Callable[[Numbers, Numbers], bool]
"""Whether a plan under a schedule shows a violation."""

_MOST_TRIES = 3_000
"""Runs spent on it."""


def shortest(plan: Numbers, schedule: Numbers, fails: Fails) -> tuple[Numbers, Numbers]:
    """The shortest plan and schedule found that fail: fewer numbers first, then smaller ones."""
    tries, better = 0, True
    while better:
        better = False
        candidates = [(plan, each) for each in _smaller(schedule)] + [(each, schedule) for each in _smaller(plan)]
        for candidate in candidates:
            tries += 1
            if tries > _MOST_TRIES:
                return plan, schedule
            if fails(*candidate):
                (plan, schedule), better = candidate, True
                break
    return plan, schedule


def _smaller(numbers: Numbers) -> Iterator[Numbers]:
    """Without a part of them, or with one of them smaller."""
    size = len(numbers)
    while size:
        for start in range(0, len(numbers) - size + 1, size):
            yield numbers[:start] + numbers[start + size :]
        size //= 2
    for position, number in enumerate(numbers):
        for less in dict.fromkeys((0, number // 2, number - 1)):
            if 0 <= less < number:
                yield (*numbers[:position], less, *numbers[position + 1 :])
