"""Simplifies a failing test run, which is encoded as lists of integers, to a smaller one that still fails."""

from collections.abc import Callable, Iterator

type Numbers = tuple[int, ...]
type Fails = Callable[[Numbers, Numbers], bool]
"""A function that runs a test case and returns whether it fails.

It takes two lists of integers. The first selects the test's inputs. The second selects the order of calls and faults.
"""

_MAX_TRIES = 3_000
"""The maximum number of simplified test cases that one call of `shortest` runs."""


def shortest(plan: Numbers, schedule: Numbers, fails: Fails) -> tuple[Numbers, Numbers]:
    """Return the simplest version of a failing test case for which `fails` is still true.

    `plan` encodes the inputs and `schedule` encodes the order of calls and faults, both as lists of integers. The
    search first tries to remove entries from a list, and then to make entries smaller.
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
