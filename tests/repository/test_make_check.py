"""Checks what `make check` prints. Scripts take the place of the linters, mypy and pytest."""

import os
import shutil
import subprocess
from pathlib import Path

import pytest

from tests.support.machine import write_script

ROOT = Path(__file__).parents[2]
TOOL = """
call="${0##*/} $*"
echo "output of $call"
echo "errors of $call" >&2
case "$call" in $FAILING) exit 1;; esac
"""
OWNERS_TESTS = "python -m pytest . "


@pytest.fixture
def make_check(tmp_path):
    """Provide a function that runs `make check`, in which the calls that match a shell pattern fail."""
    for name in ("ruff", "lint-imports", "mypy", "python"):
        write_script(tmp_path / "bin" / name, TOOL)

    def run(failing="nothing"):
        command = [shutil.which("make"), "-o", f"{tmp_path}/.ready", "check", f"VENV={tmp_path}"]
        environment = {"PATH": os.defpath, "HOME": str(tmp_path), "FAILING": failing}
        streams = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "encoding": "utf-8"}
        return subprocess.run(command, cwd=ROOT, env=environment, **streams)  # noqa: S603

    return run


def test_a_passing_run_shows_the_owners_tests_and_one_line_for_each_other_check(make_check):
    ended = make_check()

    assert ended.returncode == 0, ended.stdout
    assert f"output of {OWNERS_TESTS}" in ended.stdout
    assert sorted(line for line in ended.stdout.splitlines() if line and OWNERS_TESTS not in line) == [
        "── lint-imports: passed",
        "── mypy: passed",
        "── ruff check: passed",
        "── ruff format: passed",
        "── unit tests of the library: passed",
        "── your tests",
    ]


@pytest.mark.parametrize(
    ("check", "call"),
    [
        ("ruff check", "ruff check"),
        ("ruff format", "ruff format"),
        ("lint-imports", "lint-imports"),
        ("mypy", "mypy"),
        ("mypy", "mypy idempotent_consumers.py"),
        ("your tests", OWNERS_TESTS),
        ("unit tests of the library", "python -m pytest --dist"),
    ],
)
def test_a_failing_check_shows_its_whole_output_and_stops_make(make_check, check, call):
    ended = make_check(failing=f"{call}*")

    assert ended.returncode == 2, ended.stdout
    assert f"output of {call}" in ended.stdout
    assert f"errors of {call}" in ended.stdout
    assert f"make stopped: {check} failed" in ended.stdout
    assert f"{check}: passed" not in ended.stdout
