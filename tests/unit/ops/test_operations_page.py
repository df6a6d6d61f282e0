"""docs/operations.md tells of every reason, and its commands are real."""

import re
from pathlib import Path

import pytest

from ops.__main__ import parser
from ops.needs_a_person import REMEDIES
from shared.idempotency import Reason
from tests.unit.infra.tree import INFRA

PAGE = (Path(__file__).parents[3] / "docs/operations.md").read_text()
_OURS = "dead-letters|parked|claims|outbox|lines|explain|needs-a-person|doctor"
COMMANDS = re.findall(rf"^python -m ops ([^#\n]*)|`((?:{_OURS}) [^`]+)`", PAGE, flags=re.MULTILINE)


def test_every_reason_has_a_row() -> None:
    """What the library can say, a person finds here."""
    rows = set(re.findall(r"^\| `(\w+)` \|", PAGE, flags=re.MULTILINE))
    assert {reason.value for reason in Reason} <= rows


@pytest.mark.parametrize("line", sorted({whole or inner for whole, inner in COMMANDS}))
def test_its_commands_are_understood(line: str) -> None:
    """As they stand there."""
    assert parser().parse_args(line.split()).run


def test_the_list_of_what_waits_ends_as_the_page_does() -> None:
    """The next step of a reason is the last cell of its row."""
    rows = re.findall(r"^\| `(\w+)` \|.*\| (?:`dead-letters ([^`]+)`|—) \|$", PAGE, flags=re.MULTILINE)
    assert {reason: step or "list" for reason, step in rows} == REMEDIES


def test_every_alert_has_a_row_and_no_other() -> None:
    """Whoever is woken finds what to do."""
    rows = set(
        re.findall(r"^\| `([\w-]+)(?:<\w+>)?` \|", PAGE.partition("## When an alert comes")[2], flags=re.MULTILINE)
    )
    bicep = "".join(path.read_text() for path in INFRA.glob("modules/*alerts.bicep"))
    in_lists = re.findall(r"^    name: '([\w-]+)'\n    description:", bicep, flags=re.MULTILINE)
    alone = re.findall(r"^  name: '([\w-]+)", bicep, flags=re.MULTILINE)
    assert rows == {*in_lists, *alone}
