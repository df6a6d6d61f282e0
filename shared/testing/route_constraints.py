"""Checks ASP.NET route constraints, such as `{id:int:min(1)}`, as the Functions host does."""

import re
from collections.abc import Callable, Mapping
from uuid import UUID

from ..host_rules.routes import Constraint, route_parameters

_LONG = 2**63
_DECIMAL = r"\s*[-+]?(?:[0-9][0-9,]*\.?[0-9]*|\.[0-9]+)"
_FLOAT = rf"(?i){_DECIMAL}(?:e[-+]?[0-9]+)?\s*|\s*[-+]?(?:nan|infinity)\s*"
_FILE = r"\.[^./][^/]*\Z"


def satisfies(route: str, values: Mapping[str, str]) -> bool:
    """Return whether the values of a route's parameters meet its constraints. `datetime` accepts anything.

    No values satisfy a route that the host refuses.
    """
    try:
        return all(
            _accepts(constraint, values[parameter.name])
            for parameter in route_parameters(route)
            if parameter.name in values
            for constraint in parameter.constraints
        )
    except ValueError:
        return False


def _accepts(constraint: Constraint, value: str) -> bool:
    if constraint.name == "regex":
        try:
            return bool(re.search(constraint.pattern, value, re.IGNORECASE))
        except re.error:  # .NET has syntax that Python lacks.
            return True
    bounds = constraint.bounds or [0]
    low, high = bounds[0], bounds[-1]
    checks: dict[str, Callable[[], object]] = {
        "int": lambda: _is_between(value, -(2**31), 2**31 - 1),
        "long": lambda: _is_between(value, -_LONG, _LONG - 1),
        "min": lambda: _is_between(value, low, _LONG - 1),
        "max": lambda: _is_between(value, -_LONG, high),
        "range": lambda: _is_between(value, low, high),
        "length": lambda: low <= len(value) <= high,
        "minlength": lambda: low <= len(value),
        "maxlength": lambda: len(value) <= high,
        "alpha": lambda: value.isascii() and value.isalpha(),
        "bool": lambda: value.strip().lower() in ("true", "false"),
        "guid": lambda: UUID(value.strip("()")),
        "decimal": lambda: re.fullmatch(rf"{_DECIMAL}[-+]?\s*", value),
        "double": lambda: re.fullmatch(_FLOAT, value),
        "float": lambda: re.fullmatch(_FLOAT, value),
        "file": lambda: re.search(_FILE, value),
        "nonfile": lambda: not re.search(_FILE, value),
    }
    return constraint.name not in checks or bool(checks[constraint.name]())


def _is_between(value: str, low: int, high: int) -> bool:
    return bool(re.fullmatch(r"\s*[-+]?[0-9]+\s*", value)) and low <= int(value) <= high
