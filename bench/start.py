"""Measure the CPU time of the imports that a new instance runs before its first message.

    python -m bench.start [--rounds 9]

A fresh process first imports what Microsoft's worker loads (its runtime library and Azure Monitor's exporter) and then
the app. This is measured with precompiled .pyc files, as in the deployment package, and without them.
"""

import argparse
import os
import statistics
import subprocess
import sys
import tempfile
from pathlib import Path

ROOT = Path(__file__).parents[1]
PROGRAM = """
import sys, time
before, known = time.process_time(), len(sys.modules)
import azure_functions_runtime, azure.monitor.opentelemetry.exporter
ready, loaded = time.process_time(), len(sys.modules)
import function_app
print(ready - before, time.process_time() - ready, loaded - known, len(sys.modules) - loaded)
"""


def imported(*options: str) -> list[float]:
    """Time the imports in a new process, started with these Python options.

    Return the CPU seconds of the worker's imports and of the app's, followed by the module count of each.
    """
    # Remove PYTHONDONTWRITEBYTECODE, or there would be no compiled files to measure.
    environment = {name: value for name, value in os.environ.items() if name != "PYTHONDONTWRITEBYTECODE"}
    command = (sys.executable, *options, "-c", PROGRAM)
    ran = subprocess.run(command, cwd=ROOT, env=environment, capture_output=True, text=True, check=True)  # noqa: S603
    return [float(number) for number in ran.stdout.split()]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=9, help="number of rounds (default 9)")
    rounds = parser.parse_args().rounds
    imported()  # This first run is not measured. It writes any missing .pyc files.
    with tempfile.TemporaryDirectory() as empty_cache:
        variants = {"compiled": (), "not compiled": ("-B", "-X", f"pycache_prefix={empty_cache}")}
        samples: dict[str, list[list[float]]] = {name: [] for name in variants}
        for _ in range(rounds):
            for name, options in variants.items():
                samples[name].append(imported(*options))
    print("| files | worker and distro, s | the app, s | modules that the app adds |")
    print("|---|---|---|---|")
    for name, found in samples.items():
        worker, app, _, modules = (statistics.median(column) for column in zip(*found, strict=True))
        print(f"| {name} | {worker:.2f} | {app:.2f} | {modules:.0f} |")


if __name__ == "__main__":
    main()
