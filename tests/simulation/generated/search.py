"""Runs seeds, and explains a failing one by the smallest scenario and schedule that still fail."""

import argparse
import gc
import sys
import traceback
from collections import Counter
from collections.abc import Callable
from concurrent.futures import ProcessPoolExecutor
from dataclasses import dataclass

from shared.testing.verifier.choices import Choices, seeded
from shared.testing.verifier.shrink import shortest
from tests.support.effect_bench import run_virtually
from tests.support.watched_loop import WatchedLoop

from .oracle import Violation

_LONGEST_LINE = 200


@dataclass(frozen=True)
class Search:
    """Each seed is one scenario under one schedule."""

    package: str
    draw: Callable[[Choices], object]
    world: Callable
    """Built from a scenario and the choices of a schedule. It has `run()`, `scenario`, `log` and `reached`."""

    def run_seed(self, seed: int):
        """The world after its run, and the exception that ended the run, if any."""
        return self._run(*_choices(seed))

    def summarize(self, seed: int) -> tuple[set[str], str | None]:
        """The faults and outcomes that a seed reaches, and its violation."""
        world, failure = self.run_seed(seed)
        return world.reached, repr(failure)[:_LONGEST_LINE] if failure else None

    def explain(self, seed: int) -> str:
        """The shrunk scenario of a failing seed, its requests, and the violation."""
        plan, schedule = _choices(seed)
        self._run(plan, schedule)
        small = shortest(plan.short, schedule.short, lambda *each: bool(self._run(*map(Choices, each))[1]))
        world, failure = self._run(*map(Choices, small))
        steps = [f"{at:9.4f} {' '.join(map(_brief, words))}"[:_LONGEST_LINE] for at, *words in world.log]
        replay = f"Replay: python -m {self.package} --seed {seed} --schedules 1"
        return "\n".join([str(world.scenario), *steps, "".join(traceback.format_exception(failure, limit=-2)), replay])

    def main(self, description: str) -> int:
        """The command line. Returns 0 if no seed violates a guarantee."""
        parser = argparse.ArgumentParser(prog=f"python -m {self.package}", description=description)
        parser.add_argument("--schedules", type=int, default=10_000, help="number of seeds (%(default)s)")
        parser.add_argument("--seed", type=int, default=0, help="first seed (%(default)s)")
        parser.add_argument("--jobs", type=int, default=1, help="number of processes (%(default)s)")
        options = parser.parse_args()
        seeds, reached, failed = range(options.seed, options.seed + options.schedules), Counter(), []
        with ProcessPoolExecutor(options.jobs, initializer=gc.freeze) as pool:
            for seed, (covered, failure) in zip(seeds, pool.map(self.summarize, seeds, chunksize=100), strict=True):
                reached.update(covered)
                if failure:
                    failed.append(seed)
                    sys.stdout.write(f"seed {seed}: {failure}\n")
        sys.stdout.write(
            f"{len(seeds)} schedules, {len(failed)} violations. Schedules with: {dict(reached.most_common())}\n"
        )
        if failed:
            sys.stdout.write(self.explain(failed[0]) + "\n")
        return 1 if failed else 0

    def _run(self, plan, schedule):
        world = self.world(self.draw(plan), schedule)
        loop = WatchedLoop()
        try:
            run_virtually(world.run(), loop)
            loop.require_retrieved(Violation)
        except Exception as failure:  # noqa: BLE001 - an exception that escapes the library is a finding too
            return world, failure
        return world, None


def _choices(seed):
    return Choices(random=seeded("scenario", seed)), Choices(random=seeded("schedule", seed))


def _brief(value):
    if isinstance(value, list | tuple):
        return ", ".join(map(_brief, value))
    body = getattr(value, "body", None)
    if isinstance(body, dict) and (marker := body.get("marker")):
        return f"{'claim' if 'claim' in marker else 'marker'} {marker['messageId']} {list(marker.get('effects', ()))}"
    if isinstance(body, bytes):
        return body.decode()
    return f"{type(value).__name__} {value.id[:12]}" if hasattr(value, "id") else str(value)
