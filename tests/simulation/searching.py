"""The searches that are a part of `make test-slow`: some 20,000 schedules, in pieces that take seconds each."""

from .explore import Search, story
from .plan import CONTENDED
from .shares import SHARES, missing

SCHEDULES = 1_000
"""Of one search."""
CONTENDED_SCHEDULES = 600
"""These families have longer runs."""


def further_searches(families: tuple[str, ...]) -> list[tuple[str, int]]:
    """Return the family and seed of each search after a family's first."""
    return [(family, seed) for family in families for seed in range(2, SHARES[family] + 1)]


def nothing_is_found(family: str, seed: int) -> None:
    """The invariants hold in every schedule, and these reach what may happen. The seed is printed with a failure."""
    search = Search(family, seed)
    schedules = CONTENDED_SCHEDULES if family in CONTENDED else SCHEDULES
    found = search.search(schedules)
    assert found is None, f"{family}, seed {seed}, schedule {search.runs}\n\n{story(found)}"
    assert missing(family, search.told, schedules) == []
