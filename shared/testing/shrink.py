"""Shrinks a failing sequence of choices to a shorter and simpler one that still fails."""

from collections.abc import Callable, Iterator

type Numbers = tuple[int, ...]
type Fails = Callable[[Numbers, Numbers], bool]
"""Runs a test case, given as a list of inputs (plan) and a list of scheduling choices, and returns whether it fails."""

_MAX_TRIES = 3_000
"""The limit on candidates that one call of `shortest` tries."""


def shortest(plan: Numbers, schedule: Numbers, fails: Fails) -> tuple[Numbers, Numbers]:
    """Return the simplest inputs (plan) and scheduling choices found for which `fails` is still true.

    Removing numbers is tried before lowering them.
    """
    tries, better = 0, True
    while better:
        better = False
        candidates = [(plan, each) for each in _smaller(schedule)] + [(each, schedule) for each in _smaller(plan)]
        for candidate in candidates:
            tries += 1
            if tries > _MAX_TRIES:
                return plan, schedule
            if fails(*candidate):
                (plan, schedule), better = candidate, True
                break
    return plan, schedule


def _smaller(numbers: Numbers) -> Iterator[Numbers]:
    """Yield simpler variants: first with a slice removed, then with one number lowered."""
    size = len(numbers)
    while size:
        for start in range(0, len(numbers) - size + 1, size):
            yield numbers[:start] + numbers[start + size :]
        size //= 2
    for position, number in enumerate(numbers):
        for less in dict.fromkeys((0, number // 2, number - 1)):
            if 0 <= less < number:
                yield (*numbers[:position], less, *numbers[position + 1 :])
