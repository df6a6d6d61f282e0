"""Compares the tables and commands in docs/operations.md and docs/recovery.md with the code."""

import re
import shlex

import click
import pytest

from shared.cli.group import group
from shared.idempotency import Reason
from tests.docs.pages import path_of

PAGE = path_of("operations.md").read_text()
_WITH_COMMANDS = PAGE + path_of("recovery.md").read_text()
_OURS = "dead-letters|parked|effects|outbox|sessions|explain|audit|documents"
COMMANDS = re.findall(rf"`((?:{_OURS}) [^`]+)`", _WITH_COMMANDS)
COMMANDS += re.findall(r"^idempotent-consumers (.+)", _WITH_COMMANDS, flags=re.MULTILINE)


def test_every_reason_has_a_row() -> None:
    rows = set(re.findall(r"^\| `(\w+)` \|", PAGE, flags=re.MULTILINE))
    assert {reason.value for reason in Reason} <= rows


@pytest.mark.parametrize("line", sorted(set(COMMANDS)))
def test_every_documented_command_parses_and_a_change_has_a_reason(line: str) -> None:
    command, words = group, shlex.split(re.sub(r"--body \S+", "--body -", line))
    while isinstance(command, click.Group):
        _, command, words = command.resolve_command(click.Context(command), words)
    if words:  # The prose also mentions commands by name alone.
        given = command.make_context(command.name, words).params
        assert "why" not in given or given["why"]
