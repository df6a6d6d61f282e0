"""Divides the tests into the quick, the slow and the release tests, as tests/slow.txt says."""

import re
from functools import cache
from pathlib import Path

LIST = Path(__file__).parents[1] / "slow.txt"
_PART_OF_PREFIX = {"!": "quick", "+": "release"}


def is_library_test(nodeid):
    """Tell the library's tests from those of a clone's owner, as the Makefile does."""
    return nodeid.startswith(_library_folders())


@cache
def _library_folders():
    makefile = (LIST.parents[1] / "Makefile").read_text("utf-8")
    names = re.search(r"LIBRARY_TESTS := \$\(addprefix tests/,([^)]*)", makefile)[1]
    return tuple(f"tests/{name}/" for name in re.findall(r"\w+", names))


@cache
def entries():
    """Return the part of each folder, file, function or case in the list."""
    lines = [line for line in LIST.read_text().splitlines() if line and not line.startswith("#")]
    return {f"tests/{line.lstrip('!+')}": _PART_OF_PREFIX.get(line[0], "slow") for line in lines}


def selected_parts(part, *, without_release):
    """Return the parts that pytest's options select. `make test-slow` includes the release tests by default."""
    parts = {None: {"quick", "slow", "release"}, "quick": {"quick"}, "slow": {"slow", "release"}}[part]
    return parts - {"release"} if without_release else parts


def part_of(nodeid):
    """Return "quick", "slow" or "release". The most specific entry decides."""
    ends = [separator.start() for separator in re.finditer(r"/|::|\[|$", nodeid)]
    for end in reversed(ends):
        if nodeid[:end] in entries():
            return entries()[nodeid[:end]]
    return "quick"


def parts_in(path):
    """Return the parts that a folder or file can have tests of, without importing it."""
    inside = {part for entry, part in entries().items() if entry.startswith((f"{path}/", f"{path}::"))}
    return {part_of(path), *inside}
