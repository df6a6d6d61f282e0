"""JSON numbers as the service keeps them: IEEE 754 doubles ("Azure Cosmos DB service quotas", per-item limits).

A whole number of up to 64 bits comes back as it was written. Wherever numbers are compared, ordered, hashed or added
up, each is the double nearest to it.
"""

import json
import math
from typing import Any, Never

_INT64 = range(-(2**63), 2**63)
_MOST_DIGITS = len(str(_INT64.start))  # longer texts of whole numbers are beyond 64 bits


def loads(text: str | bytes) -> Any:
    """JSON with its numbers as the service takes them. ValueError for what is no JSON or fits into no double."""
    return json.loads(text, parse_int=whole, parse_float=_stored, parse_constant=_no_constant)


def whole(text: str) -> int | float:
    """A decimal integer: as it is up to 64 bits, else the nearest double. ValueError if there is none."""
    if len(text) <= _MOST_DIGITS and (number := int(text)) in _INT64:
        return number
    return finite(text)


def finite(text: str) -> float:
    """The nearest double. ValueError if there is none."""
    number = float(text)
    if not math.isfinite(number):
        raise ValueError(f"{text} does not fit into a double")
    return number


def shown(number: float) -> int | float:
    """A double as JSON shows it: without a fraction where it has none. OverflowError if it is not finite."""
    if not math.isfinite(number):
        raise OverflowError("the result does not fit into a double")
    return int(number) if number.is_integer() and int(number) in _INT64 else number


def _stored(text: str) -> int | float:
    """The service returns 20.0 as 20. How it writes a whole double above 2^53 is unconfirmed."""
    number = finite(text)
    return shown(number) if abs(number) <= 2**53 else number


def _no_constant(name: str) -> Never:
    raise ValueError(f"{name} is not JSON")
