"""Implements `make explore`, which reruns the Hypothesis and simulation tests with new random seeds for a set time."""

import argparse
import secrets
import shlex
import subprocess
import sys
import time
from itertools import cycle
from pathlib import Path

ROOT = Path(__file__).parents[1]


def searches():
    """Return the `python` command-line arguments for each randomized test run. The caller appends a seed to each."""
    files = [path for path in sorted(ROOT.glob("tests/**/test_*.py")) if "\nfrom hypothesis" in path.read_text()]
    return [
        ["-m", "pytest", "-m", "hypothesis", *(str(path.relative_to(ROOT)) for path in files), "--hypothesis-seed"],
        ["-m", "tests.simulation", "--schedules", "5000", "--seed"],
        ["-m", "tests.simulation.generated", "--schedules", "2000", "--seed"],
        ["-m", "tests.simulation.serial", "--schedules", "3000", "--seed"],
        ["-m", "tests.simulation.hubs", "--schedules", "500", "--seed"],
        ["-m", "tests.simulation.apps", "--schedules", "100", "--seed"],
        ["-m", "tests.simulation.versions", "--schedules", "200", "--seed"],
        ["-m", "tests.simulation.sessions", "--schedules", "100", "--seed"],
        ["-m", "tests.simulation.relay", "--schedules", "50", "--seed"],
    ]


def explore(commands, seconds):
    """Run the commands in turn with new seeds for `seconds`, each at least once. Return 1 as soon as one fails."""
    deadline = time.monotonic() + seconds
    for count, arguments in enumerate(cycle(commands)):
        if count >= len(commands) and time.monotonic() >= deadline:
            break
        command = [sys.executable, *arguments, str(secrets.randbelow(2**32))]
        print(f"\n── {arguments[1]}, seed {command[-1]}", flush=True)  # noqa: T201
        if subprocess.run(command, cwd=ROOT, check=False).returncode:  # noqa: S603
            print(f"\nTo repeat this failure:\nPYTHONHASHSEED=0 {shlex.join(command)}")  # noqa: T201
            return 1
    print(f"\n{count} searches found no failure.")  # noqa: T201
    return 0


if __name__ == "__main__":
    parser = argparse.ArgumentParser(prog="python -m tests.explore", description=__doc__)
    parser.add_argument("--minutes", type=float, default=5, help="start no new search after this time (%(default)s)")
    sys.exit(explore(searches(), parser.parse_args().minutes * 60))
