"""The log of requests: what was asked, what came of it, what it cost. Round trips are counted here."""

import itertools
from collections import Counter, deque
from dataclasses import asdict, dataclass
from typing import Any

from .faults import RequestSummary

# Enough for a demo; older entries go, so that a long run and a stand-in left running stay small. Totals know them all.
ENTRIES_KEPT = 100_000


@dataclass(frozen=True, slots=True)
class Entry:
    """One request that was carried out or refused."""

    n: int  # running number, in the order of completion
    operation: str  # see RequestSummary
    container: str | None
    partition_key: list[Any] | None
    status: int | None  # None: the connection was cut before anything was decided
    substatus: int  # 0: none
    operations: int  # in a batch; 1 otherwise
    charge: float  # request units
    response_bytes: int  # of the body
    answered: bool  # False: a fault kept the answer from the client


class Journal:
    """The entries, oldest first."""

    def __init__(self, kept: int = ENTRIES_KEPT) -> None:
        self._numbers = itertools.count(1)
        self._entries: deque[Entry] = deque(maxlen=kept)
        self._totals: Counter[tuple[str | None, str]] = Counter()  # by container and operation

    def record(
        self, request: RequestSummary, status: int | None, substatus: int, charge: float, body: str, answered: bool
    ) -> None:
        self._totals[request.container, request.operation] += 1
        self._entries.append(
            Entry(
                n=next(self._numbers),
                operation=request.operation,
                container=request.container,
                partition_key=request.partition_key,
                status=status,
                substatus=substatus,
                operations=request.operations,
                charge=round(charge, 2),
                response_bytes=len(body.encode()),
                answered=answered,
            )
        )

    def entries(self, container: str | None = None, operation: str | None = None) -> list[Entry]:
        return [
            entry
            for entry in self._entries
            if container in (None, entry.container) and operation in (None, entry.operation)
        ]

    def as_json(self, container: str | None = None, operation: str | None = None) -> dict[str, Any]:
        """`requests`, the last of them, and, as `totals`, how many there were of each operation."""
        totals: Counter[str] = Counter()
        for (place, name), count in self._totals.items():
            if container in (None, place) and operation in (None, name):
                totals[name] += count
        return {"requests": [asdict(entry) for entry in self.entries(container, operation)], "totals": dict(totals)}

    def clear(self) -> None:
        self._entries.clear()
        self._totals.clear()
