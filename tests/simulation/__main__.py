"""Search further than the tests do, or replay what was found."""

import argparse
import sys

from .breaks import BREAKS, broken
from .explore import Run, Search, again, story, tell
from .plan import FAMILIES
from .shares import schedules_of


def main() -> int:
    """0 when nothing was found, or when every break was."""
    parser = argparse.ArgumentParser(prog="python -m tests.simulation", description=__doc__)
    parser.add_argument("--schedules", type=int, default=20_000, help="how many, over all families (%(default)s)")
    parser.add_argument("--seed", type=int, default=1, help="of the plans and the random schedules (%(default)s)")
    parser.add_argument("--family", choices=FAMILIES, help="only this kind of plan")
    parser.add_argument("--replay", metavar="RUN", help="run this once and tell what happens")
    parser.add_argument("--breaks", action="store_true", help="break the core in every way that is known, and look")
    parser.add_argument("--broken", choices=list(BREAKS), help="break the core like this first")
    options = parser.parse_args()
    if options.breaks:
        missed = [name for name in BREAKS if not _break(name, options.schedules)]
        return 1 if missed else 0
    if options.broken:
        with broken(options.broken):
            return _run(options)
    return _run(options)


def _run(options: argparse.Namespace) -> int:
    if options.replay:
        run = Run.from_text(options.replay)
        _say(tell(run))
        return 1 if again(run)[1] else 0
    if options.family:
        return _search(options.family, options.schedules, options.seed)
    return max(_search(family, schedules_of(family, options.schedules), options.seed) for family in FAMILIES)


def _search(family: str, schedules: int, seed: int) -> int:
    search = Search(family, seed)
    found = search.search(schedules)
    _say(f"{family}, seed {seed}: {search.runs} schedules" + (f"\n\n{story(found)}\n" if found else ", nothing found"))
    if sent := search.told["outbox: messages"]:
        _say(f"  {search.told['outbox: messages sent twice']} of {sent} outgoing messages were sent more than once")
    return 1 if found else 0


def _break(name: str, schedules: int) -> bool:
    search = Search(BREAKS[name].family, BREAKS[name].seed)
    with broken(name):
        found = search.search(schedules)
        _say(f"{name}: " + (f"found in schedule {search.runs}: {search.violation}" if found else "NOT FOUND"))
    return found is not None


def _say(text: str) -> None:
    sys.stdout.write(text + "\n")


if __name__ == "__main__":
    sys.exit(main())
