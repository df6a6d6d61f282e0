"""Run all benchmarks with small workloads: `make bench`, or `python -m bench`.

Each benchmark runs in its own process and prints its tables. See `README.md`.
"""

import argparse
import os
import subprocess
import sys
import time

MEASUREMENTS = {
    "messages": "--messages 100 --rounds 15 --at-once 1 16 --new-only --profile",
    "peers": "--messages 60 --rounds 15",
    "deployed": "--messages 100 --batches 20 --rounds 5",
    "traffic": "--messages 1000 --rounds 2",
    "relay_latency": "--messages 40",
    "event_batches": "--events 100 --batches 100 --rounds 3",
    "fingerprint": "--rounds 3",
    "memory": "--messages 100000",
    "growth": "--markers 1000 10000 --messages 50 --rounds 3",
    "relay": "--messages 200 --rounds 2",
    "start": "--rounds 2",
}
"""Each benchmark module, with arguments that let it finish within a few minutes."""


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("names", nargs="*", choices=list(MEASUREMENTS), help="default: all")
    parser.add_argument("--keep", action="store_true", help="write the peer comparison to the READMEs and pictures")
    args = parser.parse_args()
    names = args.names or list(MEASUREMENTS)
    failed = []
    for number, name in enumerate(names, 1):
        size = MEASUREMENTS[name] + (" --keep" if args.keep and name == "peers" else "")
        print(
            f"\n── {number} of {len(names)}: python -m bench.{name} {size} (load {os.getloadavg()[0]:.1f})\n",
            flush=True,
        )
        started = time.monotonic()
        command = [sys.executable, "-m", f"bench.{name}", *size.split()]
        if subprocess.run(command, check=False).returncode:  # noqa: S603 - runs this package's own modules
            failed.append(name)
        print(f"\n{name} took {time.monotonic() - started:.0f} s", flush=True)
    if failed:
        print(f"\nFailed: {', '.join(failed)}. What they printed is above.", file=sys.stderr)
    return bool(failed)


if __name__ == "__main__":
    sys.exit(main())
