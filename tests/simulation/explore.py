"""Which schedules run: those that leave the plain order in one place, then in two, depth first; then at random."""

from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import islice

from shared.testing.verifier.choices import Choices, seeded
from shared.testing.verifier.shrink import shortest

from .oracle import Violation
from .plan import Plan, draw
from .world import World

_SHARE_ENUMERATED = 0.4
"""Of the schedules; the rest is random, over larger plans."""
_PLANS_ENUMERATED = 8
"""Each gets an equal part of the enumerated schedules."""
_MOST_TOLD = 40
"""Steps at the beginning and at the end of a long run that people are shown."""
_MOST_LEFT = 2
"""In how many places an enumerated schedule leaves the plain order."""


@dataclass(frozen=True, slots=True)
class Run:
    """One run, as the numbers that make it happen again."""

    family: str
    plan: tuple[int, ...]
    schedule: tuple[int, ...]

    def __str__(self) -> str:
        return f"{self.family}|{','.join(map(str, self.plan))}|{','.join(map(str, self.schedule))}"

    @classmethod
    def from_text(cls, text: str) -> "Run":
        """Read what `str()` wrote."""
        family, *numbers = text.split("|")
        plan, schedule = (tuple(int(number) for number in each.split(",") if number) for each in numbers)
        return cls(family, plan, schedule)


def again(run: Run) -> tuple[World, Violation | None]:
    """Run it once more, and tell what happens."""
    world = World(draw(run.family, Choices(run.plan)), Choices(run.schedule), tell=True)
    try:
        world.run()
    except Violation as violation:
        return world, violation
    return world, None


def tell(run: Run) -> str:
    """Run it once more and tell what happens, step by step."""
    world, violation = again(run)
    steps = [f"{number:3}. {step}" for number, step in enumerate(world.script, 1)]
    if len(steps) > 2 * _MOST_TOLD:
        steps[_MOST_TOLD:-_MOST_TOLD] = ["     …"]
    return "\n".join([str(world.plan), "", *steps, "", str(violation or "nothing is wrong")])


def story(run: Run) -> str:
    """The shortest run found that fails like this one, step by step, and how to replay it."""

    def fails(plan: tuple[int, ...], schedule: tuple[int, ...]) -> bool:
        return again(Run(run.family, plan, schedule))[1] is not None

    short = Run(run.family, *shortest(run.plan, run.schedule, fails))
    return f"{tell(short)}\n\npython -m tests.simulation --replay '{short}'"


class Search:
    """Looks for a violation in one family of plans."""

    def __init__(self, family: str, seed: int) -> None:
        self.family, self.seed = family, seed
        self.runs = 0
        self.told: Counter[str] = Counter()
        """What occurred in all runs."""
        self.violation: Violation | None = None
        """What was found."""

    def search(self, schedules: int) -> Run | None:
        """Run so many schedules, or as many as it takes to find the first that shows a violation."""
        for run in self._runs(schedules):
            if self.violation:
                return run
        return None

    def _runs(self, schedules: int) -> Iterator[Run]:
        part = int(schedules * _SHARE_ENUMERATED) // _PLANS_ENUMERATED
        for number in range(_PLANS_ENUMERATED):
            yield from islice(self._enumerated(number), part)
        while self.runs < schedules:
            random = seeded(self.family, self.seed, self.runs)
            plan = Choices(random=random)
            yield self._run(draw(self.family, plan), plan, Choices(random=random))

    def _enumerated(self, number: int) -> Iterator[Run]:
        """Every schedule of one plan, those nearest to the plain order first."""
        choices = Choices(random=seeded(self.family, self.seed, "plan", number))
        plan = draw(self.family, choices)
        for times in range(_MOST_LEFT + 1):
            yield from self._leaving(plan, choices, (), times)

    def _leaving(self, plan: Plan, numbers: Choices, given: Sequence[int], times: int) -> Iterator[Run]:
        """Every schedule that begins as given and leaves the plain order so many times more."""
        choices = Choices(given)
        run = self._run(plan, numbers, choices)
        if not times:
            yield run
            return
        for position in range(len(given), len(choices.counts)):
            for choice in range(1, choices.counts[position]):
                further = [*given, *(0 for _ in range(position - len(given))), choice]
                yield from self._leaving(plan, numbers, further, times - 1)

    def _run(self, plan: Plan, numbers: Choices, choices: Choices) -> Run:
        world = World(plan, choices)
        try:
            world.run()
        except Violation as violation:
            self.violation = violation
        self.runs += 1
        self.told.update(world.told)
        return Run(self.family, numbers.short, choices.short)
