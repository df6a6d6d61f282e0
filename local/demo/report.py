"""The result of a scenario, and its three forms: a row of the summary, a full table, and a section of ledger.json.

The summary counts a copy as a duplicate if the broker dropped it or it changed nothing. Only the full tables also count
events that were read again from a hub, even if they were only prefetched.
"""

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, NamedTuple

SUMMARY_ROW = "{:<28}{:>8}{:>21}{:>9}{:>6}{:>8}"
TABLE_ROW = "{:<44}{:>8}{:>10}"


class Row(NamedTuple):
    label: str
    found: float
    expected: float | None = None
    """None if the plan cannot know it. Any other value that differs from `found` fails the run."""
    key: str | None = None
    """The name of `found` in ledger.json."""


class Summary(NamedTuple):
    sent: int
    absorbed: int
    rejected: int | None
    """None if the trigger cannot reject."""
    lost: int
    doubled: int


@dataclass(frozen=True, slots=True)
class Report:
    source: str
    """The heading of the table."""
    rows: Sequence[Row]
    summary: Summary
    details: Mapping[str, Any] = field(default_factory=dict)
    """The entries of ledger.json that have no row."""
    errors: Sequence[str] = ()
    """The mismatches that no row can express."""
    notes: Sequence[str] = ()
    """Measurements to print below the summary."""

    def mismatches(self) -> list[str]:
        wrong = [row for row in self.rows if row.expected not in (None, row.found)]
        return [*(f"{row.label}: {row.found:g} found, {row.expected:g} expected" for row in wrong), *self.errors]

    def ledger(self) -> dict[str, Any]:
        return {**{row.key: row.found for row in self.rows if row.key}, **self.details}

    def table(self) -> str:
        lines = [TABLE_ROW.format(self.source, "found", "expected")]
        for row in self.rows:
            lines.append(TABLE_ROW.format(row.label, _cell(row.found), _cell(row.expected)).rstrip())
        return "\n".join(lines)


def lost_and_doubled[T](expected: Counter[T], found: Counter[T]) -> tuple[int, int]:
    """Count what is missing, and what is unexpected or too frequent. A wrong write counts as both."""
    return (expected - found).total(), (found - expected).total()


def rows_by_name(label: str, found: Counter[str], expected: Counter[str]) -> list[Row]:
    return [Row(f"{label} {name}", found[name], expected[name]) for name in sorted(found | expected)]


def rows_of_other_consumers(documents: Counter[str]) -> list[Row]:
    return [Row("documents of other consumers", documents.total())] if documents else []


def summary_table(summaries: Mapping[str, Summary]) -> str:
    lines = [SUMMARY_ROW.format("Scenario", "Sent", "Duplicates absorbed", "Rejected", "Lost", "Doubled")]
    for name, summary in summaries.items():
        lines.append(SUMMARY_ROW.format(name, *("-" if count is None else count for count in summary)))
    return "\n".join(lines)


def _cell(number: float | None) -> str:
    if number is None:
        return ""
    return f"{number:.4g}" if number % 1 else str(number)
