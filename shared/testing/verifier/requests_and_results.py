"""Compares the arguments of external calls and the results of handlers between two runs.

A correct request or result may contain a time or a random id, and the test need not list it in `ignore`. Such fields
are recognised because they also differ between two replays of the same order.
"""

from collections.abc import Collection, Iterator, Mapping, Sequence
from decimal import Decimal
from typing import Any

from ..fakes.effects import FakeEffects
from .comparison import show, without
from .execution import Job

type Values = Mapping[tuple[str, str | None], Any]
"""Requests or results, by the label of the message and the step. The step of a result is None."""
type _Path = tuple[str | None, ...]
"""A key of `Values`, followed by the names that lead to a field."""

_SCALARS = (str, int, float, Decimal, type(None))
"""Only arguments of these types are compared. A larger value may be a document of which the call uses only a part."""


def requests_of(jobs: Sequence[Job], effects: FakeEffects, ignore: Collection[str]) -> Values:
    """Return the arguments that a `partial` bound for each call. The library itself compares an explicit `request`."""
    requests: dict[tuple[str, str | None], Any] = {}
    for job in jobs:
        for call in effects.performed_by(job.deliveries):
            if call.request is not None:
                continue
            bound = {f"argument {number}": each for number, each in enumerate(call.args, 1)} | dict(call.kwargs)
            scalars = {name: each if isinstance(each, _SCALARS) else ... for name, each in bound.items()}
            requests[job.label, call.step] = without(scalars, ignore)
    return requests


def results_of(jobs: Sequence[Job], ignore: Collection[str]) -> Values:
    """Return each committed result. A timer that catches up has a varying number of them, and is left out."""
    return {
        (job.label, None): without({"result": results[0]}, ignore)
        for job in jobs
        if (results := job.results) and not job.envelope.target.catches_up
    }


class Volatility:
    """Remembers the fields of requests and results that are not repeatable, and compares the others."""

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
            yield from _changed_fields(key, value, other[key])


def _changed_fields(path: _Path, one: object, other: object) -> Iterator[tuple[_Path, object, object]]:
    """Objects with different fields are compared as a whole, because a field may be named by a random id."""
    if isinstance(one, dict) and isinstance(other, dict) and one.keys() == other.keys():
        for name in one:
            yield from _changed_fields((*path, name), one[name], other[name])
    elif one != other:
        yield path, one, other


def _name(path: _Path) -> str:
    label, step, *fields = path
    return (f"{label} calls {step!r}: " if step else f"{label}: ") + (".".join(map(str, fields)) or "the request")
