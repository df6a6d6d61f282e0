"""Parses an age, and has the earliest and the latest time, which stand in for a missing time in comparisons."""

from contextlib import suppress
from datetime import UTC, datetime, timedelta

EARLIEST = datetime.min.replace(tzinfo=UTC)
LATEST = datetime.max.replace(tzinfo=UTC)
_UNITS = {"s": "seconds", "m": "minutes", "h": "hours", "d": "days"}


def parse_age(text: str) -> timedelta:
    """Parse a number with a unit, such as `36h`. Raises `ValueError`."""
    with suppress(KeyError, ValueError, OverflowError):
        age = timedelta(**{_UNITS[text[-1:]]: float(text[:-1])})
        if age >= timedelta():
            return age
    raise ValueError("Expected an age such as 90s, 15m, 36h or 7d.")
