"""Measure how the CPU time to declare and index an app grows with its number of consumers.

    python -m bench.declaring [--rounds 15]

Each consumer is like the README's. All apps are declared in one process, so the time leaves out imports.
"""

import argparse
import gc
import logging
import statistics
import time

from pydantic import BaseModel

from shared import UnitOfWork
from shared.app import IdempotentApp

from .measuring import MILLISECONDS, Samples

COUNTS = (1, 10, 40)
_BASELINE = 10


class Deposit(BaseModel):
    account_id: str
    cents: int


def declare_and_index(count: int) -> None:
    app = IdempotentApp(database="bank")
    accounts = app.container("accounts", partition_key="/accountId")
    events = app.topic("account-events")
    for number in range(count):

        async def deposit(message: Deposit, work: UnitOfWork) -> None: ...

        deposit.__name__ = f"deposit_{number}"
        app.on_queue(f"deposits-{number}", container=accounts, partition="account_id", publishes=[events])(deposit)
    app.get_functions()


def run(rounds: int) -> None:
    logging.disable(logging.WARNING)  # The apps have no topology.json of their own.
    declare_and_index(1)  # imports what the library loads on first use
    samples = {count: Samples() for count in COUNTS}
    for number in range(rounds):
        for count in COUNTS if number % 2 else reversed(COUNTS):
            gc.collect()  # Otherwise one app pays for collecting the previous ones.
            started = time.process_time()
            declare_and_index(count)
            samples[count].cpu.append(time.process_time() - started)
    print(f"| consumers | CPU, ms | times that of {_BASELINE} |\n|---|---|---|")
    for count, each in samples.items():
        milliseconds = statistics.median(each.cpu) * MILLISECONDS
        print(f"| {count} | {milliseconds:.0f} | {each.cpu_ratio(samples[_BASELINE]):.2f} |")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=15, help="number of rounds (default 15)")
    run(parser.parse_args().rounds)


if __name__ == "__main__":
    main()
