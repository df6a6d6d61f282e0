"""Run all benchmarks with small workloads: `make bench`, or `python -m bench`.

Each benchmark runs in its own process, and prints its tables as `README.md` shows them.
"""

import argparse
import os
import re
import subprocess
import sys
import time
from pathlib import Path

from local import platforms

MEASUREMENTS = {
    "like_for_like": "--rounds 7",
    "peers": "--messages 60 --rounds 11",
    "once": "--messages 30 --rounds 7",
    "messages": "--messages 60 --rounds 15",
    "documents": "--rounds 7",
    "deployed": "--messages 100 --batches 10 --rounds 3",
    "traffic": "--messages 300 --rounds 2",
    "isolation": "",
    "relay_latency": "--messages 20",
    "relay_rate": "--rounds 3",
    "memory": "--messages 50000",
    "growth": "--markers 1000 100000 --messages 50 --rounds 5",
    "pages": "",
    "timers": "",
    "start": "",
    "declaring": "--rounds 15",
}
"""Each benchmark module, with arguments that let them all finish in twenty to thirty minutes."""
PAGE = Path(__file__).with_name("README.md")
_TABLE = re.compile(r"^(?P<header>\|.*\n)(\|.*\n)+", re.MULTILINE)


def with_tables(page: str, output: str) -> str:
    """Replace each table of the page with the one in `output` that has the same header row.

    Raises `LookupError` if the page has no place for a table.
    """
    printed = {table["header"]: table[0] for table in _TABLE.finditer(output)}
    missing = printed.keys() - {table["header"] for table in _TABLE.finditer(page)}
    if missing:
        raise LookupError(f"{PAGE.name} has no table with the header {min(missing).strip()}")
    return _TABLE.sub(lambda table: printed.get(table["header"], table[0]), page)


def run(name: str, arguments: str, *, keep: bool) -> None:
    """Run one benchmark. Its progress goes to the standard error, and its tables follow when it has ended."""
    command = [sys.executable, "-m", f"bench.{name}", *arguments.split()]
    ran = subprocess.run(command, check=False, stdout=subprocess.PIPE, text=True)  # noqa: S603 - this package's modules
    print(ran.stdout, flush=True)
    ran.check_returncode()
    if keep:
        PAGE.write_text(with_tables(PAGE.read_text(), ran.stdout))


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("names", nargs="*", choices=list(MEASUREMENTS), help="default: all")
    parser.add_argument("--keep", action="store_true", help="rewrite cost.json, the README's tables and the pictures")
    args = parser.parse_args()
    platforms.bypass_proxy_for_loopback()
    names = args.names or list(MEASUREMENTS)
    failed = []
    for number, name in enumerate(names, 1):
        size = MEASUREMENTS[name] + (" --keep" if args.keep and name == "peers" else "")
        print(
            f"\n── {number} of {len(names)}: python -m bench.{name} {size} (load {os.getloadavg()[0]:.1f})\n",
            flush=True,
        )
        started = time.monotonic()
        try:
            run(name, size, keep=args.keep)
        except (subprocess.CalledProcessError, LookupError) as error:
            print(error, file=sys.stderr)
            failed.append(name)
        print(f"{name} took {time.monotonic() - started:.0f} s", flush=True)
    if failed:
        print(f"\nFailed: {', '.join(failed)}. What they printed is above.", file=sys.stderr)
    return bool(failed)


if __name__ == "__main__":
    sys.exit(main())
