"""Measure the CPU time of a new instance up to the end of its first message, and that of a command's help.

    python -m bench.start [--rounds 7]

The README's two apps are compared with hand-written functions that make the same writes, and `status --help` with
`--version`. Each sample is a new process with compiled files. Both variants of an app first import what Microsoft's
worker imports. The table gives the ratio with and without that shared time.

A second table counts the new app's round trips to Cosmos DB up to its first commit.
"""

import argparse
import asyncio
import json
import resource
import statistics
import subprocess
import sys
import tempfile
from collections.abc import Callable, Mapping
from functools import partial
from pathlib import Path

from azure.data.tables import TableServiceClient

from local.stack import Cosmos, Stack

from . import readme_apps
from .measuring import MILLISECONDS, Samples

ROOT = Path(__file__).parents[1]
WORKER = ("azure_functions_runtime", "grpc.aio")
WORKER_WITH_TELEMETRY = (*WORKER, "azure.monitor.opentelemetry")
"""The templates of a new app turn on the worker's telemetry. The `once` extra does not install it."""
TOPOLOGY = {"database": "bank", "containers": {"accounts": {"partitionKeyPath": "/accountId"}}}

type Start = Callable[[Mapping[str, str]], tuple[float, float]]
"""Runs a process with these settings. Returns the CPU seconds of the worker's imports, and of the whole process."""


def python(settings: Mapping[str, str], *arguments: str) -> str:
    ran = subprocess.run([sys.executable, *arguments], cwd=ROOT, env=settings, capture_output=True, text=True)  # noqa: S603
    if ran.returncode:
        raise RuntimeError(ran.stderr)
    return ran.stdout


def instance(app: str, worker: tuple[str, ...], settings: Mapping[str, str]) -> tuple[float, float]:
    output = python(settings, "-m", "bench.start_apps.instance", app, *worker)
    ready, finished = map(float, output.split())
    return ready, finished


def command(line: str, settings: Mapping[str, str]) -> tuple[float, float]:
    before = resource.getrusage(resource.RUSAGE_CHILDREN)
    python(settings, "-m", "shared.cli", *line.split())
    after = resource.getrusage(resource.RUSAGE_CHILDREN)
    return 0.0, after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime


PAIRS: dict[str, tuple[Start, Start]] = {
    "the README's `once` app, over a function with the async Table SDK": (
        partial(instance, "once_app", WORKER),
        partial(instance, "bench.start_apps.once_by_hand", WORKER),
    ),
    "the README's new app, over a function with the same SDKs": (
        partial(instance, "new_app", WORKER_WITH_TELEMETRY),
        partial(instance, "bench.start_apps.new_by_hand", WORKER_WITH_TELEMETRY),
    ),
    "`status --help`, over `--version`": (partial(command, "status --help"), partial(command, "--version")),
}
"""Each row's variant and its baseline."""


def compare(pair: tuple[Start, Start], settings: Mapping[str, str], rounds: int) -> list[str]:
    """Run the two variants alternately, and return the cells of their row."""
    for start in pair:
        start(settings)  # compiles the files and creates the library's table
    whole = {start: Samples() for start in pair}
    after_worker = {start: Samples() for start in pair}
    for number in range(rounds):
        for start in pair if number % 2 else reversed(pair):
            worker, total = start(settings)
            whole[start].cpu.append(total)
            after_worker[start].cpu.append(total - worker)
    variant, baseline = pair
    medians = [f"{statistics.median(whole[start].cpu) * MILLISECONDS:.0f}" for start in pair]
    ratios = [f"{each[variant].cpu_ratio(each[baseline]):.2f}" for each in (whole, after_worker)]
    return medians + ratios


async def print_round_trips(cosmos: Cosmos, settings: Mapping[str, str]) -> None:
    print("\n| round trips in a row | this library | by hand |")
    print("|---|---|---|")
    for level in ("Strong", "Session"):
        await cosmos.channel.call("POST", "/_local/consistency", {"level": level})
        counts = [
            int(await asyncio.to_thread(python, settings, "-m", "bench.start_apps.round_trips", app))
            for app in ("new_app", "bench.start_apps.new_by_hand")
        ]
        print(f"| {level} consistency | {' | '.join(map(str, counts))} |", flush=True)


async def run(folder: Path, rounds: int) -> None:
    topology = folder / "topology.json"
    topology.write_text(json.dumps(TOPOLOGY))
    (folder / "new_app.py").write_text(readme_apps.new_app())
    (folder / "once_app.py").write_text(readme_apps.once_app())

    async with Stack.running(host=False, azurite=True, topology=topology, logs=folder) as stack:
        settings = stack.services.settings() | {
            "PYTHONPATH": str(folder),
            "PYTHONPYCACHEPREFIX": str(folder / "compiled"),
        }
        with TableServiceClient.from_connection_string(settings["AzureWebJobsStorage"]) as tables:
            tables.create_table("ByHand")
        print("| start | CPU, ms | baseline, ms | times the baseline | without the worker's imports |")
        print("|---|---|---|---|---|")
        for name, pair in PAIRS.items():
            cells = await asyncio.to_thread(compare, pair, settings, rounds)
            print(f"| {name} | {' | '.join(cells)} |", flush=True)

        await print_round_trips(stack.cosmos, settings)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=7, help="number of rounds (default 7)")
    rounds = parser.parse_args().rounds
    with tempfile.TemporaryDirectory() as folder:
        asyncio.run(run(Path(folder), rounds))


if __name__ == "__main__":
    main()
