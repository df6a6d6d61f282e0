"""The last screen of a run: one row for each scenario, and what to try next."""

from collections.abc import Mapping
from dataclasses import astuple, dataclass

NEXT_STEPS = """\
Try next
  make run VERBOSE=1               full tables and the app's telemetry
  make run ORDERS=1000 CRASHES=5   a harder run; make help lists the parameters
  make up                          keep the app running, then: make send
  docs/getting-started.md          write your own consumer"""

_ROW = "{:<28}{:>8}{:>21}{:>9}{:>6}{:>8}"


@dataclass(frozen=True, slots=True)
class Counts:
    """One scenario's result, from the brokers, database, storage, provider and HTTP responses; never from telemetry."""

    sent: int
    absorbed: int
    rejected: int | None
    """None where the trigger cannot reject."""
    lost: int
    doubled: int


def summary(scenarios: Mapping[str, Counts]) -> str:
    """A table of 80 columns."""
    heading = _ROW.format("Scenario", "Sent", "Duplicates absorbed", "Rejected", "Lost", "Doubled")
    return "\n".join([heading, *(_ROW.format(name, *_cells(counts)) for name, counts in scenarios.items())])


def _cells(counts: Counts) -> list[str]:
    return ["-" if count is None else str(count) for count in astuple(counts)]
