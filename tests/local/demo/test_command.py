"""The command line of the demo."""

import re
import sys
from dataclasses import fields

import pytest

from local.demo.__main__ import main
from local.demo.parameters import Parameters
from local.stack.launcher import ROOT


@pytest.mark.parametrize(
    ("arguments", "told"),
    [
        (["--orders", "0"], "ORDERS=0: at least 1"),
        (["--duplicates", "1.5"], "DUPLICATES=1.5: must be between 0 and 1"),
        (["--duplicates", "nan"], "DUPLICATES=nan"),
        (["--crashes", "-1"], "CRASHES=-1: must be at least 0"),
        (["--orders", "3", "--crashes", "4"], "CRASHES=4: at most one per order, and ORDERS=3"),
        (["--events", "-5"], "EVENTS=-5: must be at least 0"),
    ],
)
def test_a_parameter_that_makes_no_sense_is_named_with_its_value(
    arguments: list[str], told: str, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """In one line, before anything is started, under the name that `make run` gives it."""
    monkeypatch.setattr(sys, "argv", ["demo", *arguments])
    assert main() == 2
    (line,) = capsys.readouterr().err.splitlines()
    assert line.startswith(told)


def test_the_makefile_and_the_command_have_the_same_defaults() -> None:
    """Written down twice, for `make help` shows them."""
    makefile = (ROOT / "Makefile").read_text()
    asked = dict(re.findall(r"^([A-Z]+) \?= (\S+)$", makefile, re.MULTILINE))
    assert asked == {each.name.upper(): str(each.default) for each in fields(Parameters)}
