"""`make run`: orders and stock movements while workers die and messages come twice; then what was lost or doubled."""

import argparse
import sys
from dataclasses import fields

from local.stack import run_until_signal
from local.stack.signals import SIGNAL_EXIT_BASE
from local.stack.supervisor import LOGS

from .parameters import Parameters

HELP = {
    "orders": "how many orders are placed",
    "duplicates": "share of messages that are sent twice, 0 to 1",
    "crashes": "how often the worker is killed: at most once per order",
    "events": "how many events are sent in all, 0 for no stream",
    "seed": "the same seed sends the same messages",
}


def main() -> int:
    """Exit code 0: all is as planned; 1: it is not, or the run failed; 2: the arguments make no sense."""
    parser = argparse.ArgumentParser(prog="python -m local.demo", description=__doc__)
    for each in fields(Parameters):
        kind = type(each.default)
        parser.add_argument(f"--{each.name}", type=kind, default=each.default, help=HELP[each.name])
    parser.add_argument("--verbose", action="store_true", help="also print the full tables and the app's telemetry")
    given = vars(parser.parse_args())
    verbose = given.pop("verbose")
    parameters = Parameters(**given)
    errors = list(parameters.errors())
    if errors:
        print("\n".join(errors), file=sys.stderr)
        return 2
    print(f"Running the retail sample with {parameters.orders} orders and {parameters.events} events …", flush=True)
    # Imported late: the SDKs take a second or more to load, and the first line should appear at once.
    from local.host.listeners import sdk_tuning

    from .run import Demo

    sdk_tuning.apply()

    code = run_until_signal(Demo(parameters, LOGS, verbose=verbose).run())
    if code >= SIGNAL_EXIT_BASE:
        print("Interrupted. All processes have stopped.", file=sys.stderr)
    return code


if __name__ == "__main__":
    sys.exit(main())
