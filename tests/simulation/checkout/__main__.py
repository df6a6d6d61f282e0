"""Check that an order is charged at most once, and that its customer is never locked out."""

import argparse
import asyncio
import json
import logging
import sys
from tempfile import TemporaryDirectory

from .releases import EARLIER_PACKAGE, PROVIDERS, Release, unpack
from .world import Violation, World


async def search(provider, seeds, packages=("shared",)):
    """Return what the seeds have reached, and the first seed of each violation."""
    releases = [Release(package, provider) for package in packages]
    reached = set()
    violations = {}
    for seed in seeds:
        try:
            await World(seed, provider, releases, reached).run()
        except Violation as violation:
            violations.setdefault(str(violation), seed)
    return reached, violations


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--schedules", type=int, default=100, help="the number of orders for each kind of provider")
    parser.add_argument("--release", metavar="COMMIT", help="also deploy this earlier release, and roll back to it")
    options = parser.parse_args()
    logging.disable(logging.CRITICAL)

    with TemporaryDirectory() as folder:
        packages = ["shared"]
        if options.release:
            unpack(options.release, folder)
            packages.append(EARLIER_PACKAGE)

        has_violations = False
        for provider in PROVIDERS:
            reached, violations = asyncio.run(search(provider, range(options.schedules), packages))
            summary = {"provider": provider, "violations": violations, "reached": sorted(reached)}
            sys.stdout.write(json.dumps(summary) + "\n")
            has_violations |= bool(violations)
    return int(has_violations)


if __name__ == "__main__":
    sys.exit(main())
