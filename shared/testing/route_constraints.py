"""Checks ASP.NET route constraints, such as `{id:int:min(1)}`, as the Functions host does."""

import re
from collections.abc import Mapping
from uuid import UUID

from ..app.declarations import ROUTE_PARAMETER

_CONSTRAINT = re.compile(r":(\w+)(?:\((.*?)\)(?=[:=]|\??\}$))?")
_LONG = 2**63


def satisfies(route: str, values: Mapping[str, str]) -> bool:
    """Return whether the values of a route's parameters meet its constraints. Unknown constraints accept anything."""
    try:
        return all(
            _accepts(name.lower(), argument, values[parameter[1]])
            for parameter in ROUTE_PARAMETER.finditer(route)
            if parameter[1] in values
            for name, argument in _CONSTRAINT.findall(parameter[0])
        )
    except ValueError:
        return False


def _accepts(name: str, argument: str, value: str) -> bool:
    if name == "regex":
        try:
            return bool(re.search(argument.replace("{{", "{").replace("}}", "}"), value, re.IGNORECASE))
        except re.error:  # .NET has syntax that Python lacks.
            return True
    bounds = [int(each) for each in re.findall(r"-?\d+", argument)] or [0]
    low, high = bounds[0], bounds[-1]
    checks = {
        "int": lambda: _is_between(value, -(2**31), 2**31 - 1),
        "long": lambda: _is_between(value, -_LONG, _LONG - 1),
        "min": lambda: _is_between(value, low, _LONG - 1),
        "max": lambda: _is_between(value, -_LONG, high),
        "range": lambda: _is_between(value, low, high),
        "length": lambda: low <= len(value) <= high,
        "minlength": lambda: low <= len(value),
        "maxlength": lambda: len(value) <= high,
        "alpha": lambda: value.isascii() and value.isalpha(),
        "bool": lambda: value.lower() in ("true", "false"),
        "guid": lambda: bool(UUID(value.strip("()"))),
    }
    return name not in checks or checks[name]()


def _is_between(value: str, low: int, high: int) -> bool:
    return bool(re.fullmatch(r"\s*[-+]?[0-9]+\s*", value)) and low <= int(value) <= high
