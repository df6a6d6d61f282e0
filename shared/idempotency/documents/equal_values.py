"""Lists the stored values that equal a time or a decimal.

Both are stored as text, and one value has many texts: `09:00:00Z` is `10:00:00+01:00`, and `1.5` is `1.50`. A database
compares only the text, so a filter asks for all of them.
"""

from collections.abc import Iterator
from contextlib import suppress
from datetime import UTC, datetime, timedelta, timezone
from decimal import MAX_PREC, Context, Decimal

from ..database.serialization import MAX_EXPONENT, to_json

_OFFSET_HOURS = (*range(-12, 15), -9.5, -3.5, -2.5, 3.5, 4.5, 5.5, 5.75, 6.5, 8.75, 9.5, 10.5, 12.75, 13.75)
_ZONES = [timezone(timedelta(hours=hours)) for hours in _OFFSET_HOURS]
"""Every offset from UTC that is in use."""
_FRACTION_DIGITS = (3, 6, 7)
"""JavaScript, Python and .NET write a second's fraction with this many digits."""
_MAX_PLACES = 18
_EXACT = Context(prec=MAX_PREC)


def forms_equal_to(value: datetime | Decimal) -> list[object]:
    """Return each form once, beginning with the library's own text."""
    forms = _time_forms(value) if isinstance(value, datetime) else _decimal_forms(value)
    return list(dict.fromkeys([to_json(value), *forms]))


def _time_forms(value: datetime) -> Iterator[object]:
    """Yield the library's text in each zone, and the texts that other programs write in UTC or without a zone."""
    if value.utcoffset() is None:
        yield from _local_texts(value)
        return

    with suppress(OverflowError):  # `datetime.max` exists in few zones.
        yield from (text + zone for text in _local_texts(value.astimezone(UTC)) for zone in ("Z", "+00:00"))
    for zone in _ZONES:
        with suppress(OverflowError):
            yield value.astimezone(zone).isoformat()


def _local_texts(value: datetime) -> list[str]:
    seconds, fraction = value.replace(tzinfo=None).isoformat(timespec="microseconds").split(".")
    digits = fraction.rstrip("0")
    return [f"{seconds}.{digits.ljust(width, '0')}".removesuffix(".") for width in (0, *_FRACTION_DIGITS)]


def _decimal_forms(value: Decimal) -> Iterator[object]:
    """Yield each text with up to 18 places. A pydantic model stores 100 as `1E+2` if arithmetic has left it so."""
    scaled = [value]
    if abs(value.adjusted()) <= MAX_EXPONENT:
        highest = int(value.normalize(_EXACT).as_tuple().exponent)
        exponents = range(-_MAX_PLACES, highest + 1)
        scaled += [value.quantize(Decimal(f"1E{exponent}"), context=_EXACT) for exponent in exponents]
    if not value:
        scaled += [zero.copy_negate() for zero in scaled]
    yield from (text for number in scaled for text in (to_json(number), str(number)))

    # Another service may have stored a number.
    number = float(value)
    if value in (number, Decimal(str(number))):
        yield number
