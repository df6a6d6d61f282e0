"""Checks tests/slow.txt, and that every test is exactly one of a quick, a slow and a release test."""

import re
import subprocess
import sys

import pytest

from tests.support import selection
from tests.support.selection import LIST, entries, part_of, parts_in


def test_every_entry_exists():
    def exists(entry):
        name, _, function = entry.partition("[")[0].partition("::")
        path = LIST.parents[1] / name
        return path.exists() and (not function or re.search(rf"\b{function}\b", path.read_text()))

    assert [entry for entry in entries() if not exists(entry)] == []


@pytest.mark.parametrize(
    ("nodeid", "part"),
    [
        ("tests/a/test_x.py::test_one", "slow"),
        ("tests/a/test_y.py::test_one[first]", "quick"),
        ("tests/a/test_y.py::test_one[all]", "slow"),
        ("tests/ab/test_x.py::test_one", "quick"),
        ("tests/b/test_x.py::test_one[a/b::c]", "slow"),
        ("tests/b/test_x.py::test_one_more", "quick"),
        ("tests/a/test_z.py::test_one", "release"),
        ("tests/a/test_z.py::test_kept", "slow"),
    ],
)
def test_the_most_specific_entry_decides_and_its_file_is_collected(monkeypatch, nodeid, part):
    listed = {"tests/a": "slow", "tests/a/test_y.py::test_one[first]": "quick", "tests/b/test_x.py::test_one": "slow"}
    listed |= {"tests/a/test_z.py": "release", "tests/a/test_z.py::test_kept": "slow"}
    monkeypatch.setattr(selection, "entries", lambda: listed)
    file = nodeid.partition("::")[0]
    assert part_of(nodeid) == part
    assert all(part in parts_in(path) for path in ("tests", file.rpartition("/")[0], file))


def test_the_options_divide_a_files_tests_and_lose_none():
    def collected(*options):
        file = "tests/simulation/serial/test_serial.py"
        command = [sys.executable, "-m", "pytest", "--collect-only", "--verbosity=-1", "-k", "serial_order", file]
        output = subprocess.check_output([*command, *options], cwd=LIST.parents[1], text=True)  # noqa: S603
        return re.findall(r"serial_order\[(\w+)\]", output)

    assert collected("--part", "quick") == ["first"]
    assert collected("--without-release-tests") == ["first", "more"]
    assert collected("--part", "slow") == ["more", "all"]


def test_every_run_has_the_contracts_the_earlier_releases_and_each_trigger():
    triggers = ["orders", "sessions", "outbox", "stock", "http", "prices", "timers"]
    paths = ["tests/contract", "tests/compat", *(f"tests/acceptance/test_{name}.py" for name in triggers)]

    assert [path for path in paths if not (LIST.parents[1] / path).exists() or "release" in parts_in(path)] == []


def test_every_run_has_each_planted_bug():
    functions = [
        f"{file.relative_to(LIST.parents[1]).as_posix()}::{name}"
        for file in LIST.parent.glob("simulation/**/test_*.py")
        for name in re.findall(r"def (test_\w+_is_found)\(", file.read_text())
    ]
    release_tests = [entry for entry, part in entries().items() if part == "release"]

    assert len(functions) >= 8
    assert [name for name in functions if part_of(name) == "release"] == []
    assert [entry for entry in release_tests if entry.partition("[")[0] in functions] == []
