"""Checks that randomized tests are repeatable, and that `make explore` prints a command that reproduces a failure."""

import os
import subprocess
import sys

from tests.explore import ROOT, explore

PROBE = """
import random
from hypothesis import given, strategies as st

@given(st.text() | st.integers())
def test_examples(example):
    print("example", ascii(example))

def test_jitter():
    print("example", random.random())
"""


def test_generated_values_depend_only_on_the_seed(tmp_path):
    (probe := tmp_path / "test_probe.py").write_text(PROBE)
    (tmp_path / "local_constants.py").write_text(f"VALUES = {[f'constant {n}' for n in range(50)]}")

    def examples(*arguments, **variables):
        command = [sys.executable, "-m", "pytest", "-c", "pyproject.toml", "-p", "tests.conftest", "-s", probe]
        environment = {name: value for name, value in os.environ.items() if name not in ("CI", "PYTEST_ADDOPTS")}
        environment |= {"PYTHONPATH": str(tmp_path), **variables}
        output = subprocess.check_output([*command, *arguments], cwd=ROOT, env=environment, text=True)  # noqa: S603
        return [line for line in output.splitlines() if "example " in line]

    assert examples() == examples("-p", "local_constants", CI="true") != examples("--hypothesis-seed", "1")


def test_explore_prints_a_command_that_repeats_the_failure(capfd):
    failing = ["-c", "import sys; sys.exit('failed with ' + sys.argv[1])"]
    assert explore([["-c", "pass"], failing], seconds=0) == 1
    output, error = capfd.readouterr()
    repeated = subprocess.run(output.splitlines()[-1], shell=True, capture_output=True, text=True)  # noqa: S602
    assert repeated.stderr == error
    assert error.startswith("failed with ")
