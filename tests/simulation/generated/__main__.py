"""Run generated handlers under faults. Each seed is one scenario under one schedule."""

import argparse
import gc
import sys
from collections import Counter
from concurrent.futures import ProcessPoolExecutor

from .search import explain, summarize


def main() -> int:
    """0 if no seed violates a guarantee."""
    parser = argparse.ArgumentParser(prog="python -m tests.simulation.generated", description=__doc__)
    parser.add_argument("--schedules", type=int, default=10_000, help="number of seeds (%(default)s)")
    parser.add_argument("--seed", type=int, default=0, help="first seed (%(default)s)")
    parser.add_argument("--jobs", type=int, default=1, help="number of processes (%(default)s)")
    options = parser.parse_args()
    seeds, reached, failed = range(options.seed, options.seed + options.schedules), Counter(), []
    with ProcessPoolExecutor(options.jobs, initializer=gc.freeze) as pool:
        for seed, (covered, failure) in zip(seeds, pool.map(summarize, seeds, chunksize=100), strict=True):
            reached.update(covered)
            if failure:
                failed.append(seed)
                sys.stdout.write(f"seed {seed}: {failure}\n")
    sys.stdout.write(
        f"{len(seeds)} schedules, {len(failed)} violations. Schedules with: {dict(reached.most_common())}\n"
    )
    if failed:
        sys.stdout.write(explain(failed[0]) + "\n")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
