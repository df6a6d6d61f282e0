"""Compares the results of handlers between two runs.

A correct result may contain a time or a random id, and the test need not list it in `ignore`. Such fields are
recognised because they also differ between two replays of the same order.
"""

from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Any

from ..comparison import show, without
from .execution import Job

type Values = Mapping[str, Any]
"""Results, by the label of the message."""
type _Path = tuple[str, ...]
"""A label, followed by the names that lead to a field."""


def results_of(jobs: Sequence[Job], ignore: Collection[str]) -> Values:
    """Return each committed result. A timer that catches up has a varying number of them, and is left out."""
    return {
        job.label: without({"result": results[0]}, ignore)
        for job in jobs
        if (results := job.results) and not job.envelope.target.catches_up
    }


class Volatility:
    """Remembers the fields of results that are not repeatable, and compares the others."""

    def __init__(self) -> None:
        self._volatile: set[_Path] = set()

    def learn(self, one: Values, other: Values) -> None:
        """Take note of what differs between two replays of the same order."""
        self._volatile.update(path for path, _, _ in _changes(one, other))

    def differences(self, actual: Values, expected: Values) -> list[str]:
        return [
            f"{_name(path)} is {show(value)}, expected {show(other)}"
            for path, value, other in _changes(actual, expected)
            if not any(path[: len(each)] == each for each in self._volatile)
        ]


def _changes(one: Values, other: Values) -> Iterator[tuple[_Path, object, object]]:
    for key, value in one.items():
        if key in other:
            yield from _changed_fields((key,), value, other[key])


def _changed_fields(path: _Path, one: object, other: object) -> Iterator[tuple[_Path, object, object]]:
    """Objects with different fields are compared as a whole, because a field may be named by a random id."""
    if isinstance(one, dict) and isinstance(other, dict) and one.keys() == other.keys():
        for name in one:
            yield from _changed_fields((*path, name), one[name], other[name])
    elif one != other:
        yield path, one, other


def _name(path: _Path) -> str:
    label, *fields = path
    return f"{label}: {'.'.join(map(str, fields))}"
