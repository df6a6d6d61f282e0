"""Runs the SDKs' own tests against the stand-ins: python -m local.sdk_tests

Fetches the source distributions that constraints.txt pins and tells for each test file how many tests pass, fail and
want what is not offered, and what differs from the expectation (local/sdk_tests/expectations, which has the reasons).
Exit status 0 only if nothing is worse than expected and nothing passes that is expected not to.
"""

import argparse
import asyncio
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path

from .. import platforms
from . import cosmos, event_hubs, service_bus
from .expectations import Comparison, Expectation, Kind, compare, read_expectations
from .fetch import fetch
from .files import run_file
from .suite import Suite

SUITES = {"cosmos": cosmos.SUITE, "service_bus": service_bus.SUITE, "event_hubs": event_hubs.SUITE}


def main() -> int:
    parser = _parser()
    options = parser.parse_intermixed_args()
    if options.https and options.service != "cosmos":
        parser.error("--https is for cosmos")
    if options.folder and not options.service:
        parser.error("--folder holds the tests of one service: name it")
    chosen = [options.service] if options.service else list(SUITES)
    suites = [cosmos.SUITE_OVER_HTTPS] if options.https else [SUITES[name] for name in chosen]
    platforms.bypass_proxy_for_loopback()
    outcomes = [_run(suite, options.files, options.folder) for suite in suites]
    as_expected = all(outcomes)
    print("as expected" if as_expected else "not as expected")
    return 0 if as_expected else 1


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="python -m local.sdk_tests", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("service", nargs="?", choices=SUITES, help="default: all, one after the other")
    parser.add_argument(
        "files", nargs="*", help="test files, from the tests folder on; default: those of the expectation"
    )
    parser.add_argument("--folder", type=Path, help="a source distribution of the service that is unpacked already")
    parser.add_argument(
        "--https",
        action="store_true",
        help=f"cosmos only: serve https on port {cosmos.EMULATOR_PORT}, which must be free; files that go there anyway",
    )
    return parser


def _run(suite: Suite, files: Sequence[str], folder: Path | None) -> bool:
    with tempfile.TemporaryDirectory() as place:
        unpacked = folder.resolve() if folder else fetch(suite.package, Path(place))
        return asyncio.run(_run_suite(suite, unpacked / "tests", files))


async def _run_suite(suite: Suite, tests: Path, files: Sequence[str]) -> bool:
    expectations = read_expectations(suite.expectations)
    print(f"{suite.package}: {tests}", flush=True)
    as_expected = True
    for name in files or expectations:
        comparison = compare(expectations.get(name, Expectation()), await run_file(suite, tests, name))
        print(describe(name, comparison), flush=True)
        as_expected &= not comparison.worse and not comparison.better
    return as_expected


def describe(name: str, comparison: Comparison) -> str:
    """What came of a file, a line for the file and one for each difference."""
    counts = comparison.counts
    failed = counts.get(Kind.FAILS, 0) + counts.get(Kind.BY_CHANCE, 0)
    numbers = [f"{counts.get('pass', 0):4} pass, {failed:3} fail"]
    numbers += [f"{counts.get(Kind.NOT_OFFERED, 0):3} not offered, {counts.get(Kind.SKIPPED, 0):3} skipped"]
    line = f"{name:56} {', '.join(numbers)}"
    worse = [f"    worse: {difference}" for difference in comparison.worse]
    return "\n".join([line, *worse, *(f"    better: {difference}" for difference in comparison.better)])


if __name__ == "__main__":
    sys.exit(main())
