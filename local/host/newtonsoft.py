"""What Newtonsoft's JSON does to values on their way through the host: texts that look like dates become dates.

Sources: `DateTimeParser.cs` and `DateTimeUtils.cs` of Newtonsoft.Json, with their quirks. The host's own zone is UTC,
as in Azure without WEBSITE_TIME_ZONE.
"""

import json
import math
import re
from dataclasses import dataclass
from datetime import datetime, timedelta
from decimal import Decimal
from typing import Any

# ISO 8601 in the form that is recognised: a `T`, seconds, up to seven digits of them, and zones that may be cut short.
# Without a sign the last two digits are taken for minutes of a zone, and mean nothing.
_ISO = re.compile(
    r"(\d{4})-(\d{2})-(\d{2})T(\d{2}):(\d{2}):(\d{2})(?:\.(\d{1,7}+))?"
    r"(?:(?P<utc>[Zz])|(?P<sign>[+-])(?P<hours>\d{2})(?::?(?P<minutes>\d{2})|:)?|:?\d{2}|:)?",
    re.ASCII,
)
_SHORTEST, _LONGEST = 19, 40
# The form of Microsoft's older serialisers: milliseconds since 1970, a zone only for show.
_MICROSOFT = re.compile(r"/Date\((-?\d{1,19})(?P<zone>[+-]\d{2}:?\d{2})?\)/", re.ASCII)
_EPOCH = datetime(1970, 1, 1)
_MIDNIGHT = 24
# Digits of a .NET fraction of a second.
_TICKS = 7
# From this power of ten on, and below that one, .NET writes doubles with an exponent. More digits raise the first.
_FIRST_LARGE, _LAST_SMALL = 15, -5


@dataclass(frozen=True, slots=True)
class NetDate:
    """A .NET DateTime."""

    # Whole seconds; the zone is that of `suffix`.
    seconds: datetime
    # Seven digits.
    fraction: str
    # `Z`, the host's offset `+00:00`, or nothing for a text without zone.
    suffix: str

    def iso(self) -> str:
        """As Newtonsoft writes it: no zeros at the end of the fraction."""
        fraction = self.fraction.rstrip("0")
        return self.seconds.isoformat() + (f".{fraction}" if fraction else "") + self.suffix

    def invariant(self) -> str:
        """As .NET's invariant culture writes it."""
        return self.seconds.strftime("%m/%d/") + f"{self.seconds.year:04} " + self.seconds.strftime("%H:%M:%S")


def read_date(text: str) -> NetDate | None:
    """The date that Newtonsoft sees in the text, None when it sees none."""
    if text.startswith("/"):
        return _microsoft(text)
    match = _ISO.fullmatch(text) if _SHORTEST <= len(text) <= _LONGEST else None
    if match is None:
        return None
    year, month, day, hour, minute, second = (int(part) for part in match.groups()[:6])
    fraction = (match.group(7) or "").ljust(_TICKS, "0")
    next_day = hour == _MIDNIGHT and minute == second == 0 and not int(fraction)
    try:
        moment = datetime(year, month, day, 0 if next_day else hour, minute, second)
        moment += timedelta(days=1) if next_day else timedelta()
        if match["sign"]:
            offset = timedelta(hours=int(match["hours"]), minutes=int(match["minutes"] or 0))
            moment -= offset if match["sign"] == "+" else -offset
    except (ValueError, OverflowError):
        return None
    return NetDate(moment, fraction, "Z" if match["utc"] else "+00:00" if match["sign"] else "")


def rewritten(value: Any) -> Any:
    """A JSON value as it comes out when Newtonsoft has read and written it."""
    match value:
        case str():
            date = read_date(value)
            return date.iso() if date else value
        case dict():
            return {name: rewritten(item) for name, item in value.items()}
        case list():
            return [rewritten(item) for item in value]
        case _:
            return value


def has_date_out_of_range(value: Any) -> bool:
    """Whether Newtonsoft throws for a text in this JSON value, which it takes for a date outside the years 1 to 9999.

    That is not so for a date that only its offset moves out of range.
    """
    match value:
        case str() if value.startswith("9999-12-31T24"):
            # This is the start of the year 10000, if it is a valid time in another year.
            return read_date(value.replace("9999", "2000", 1)) is not None
        case str():
            return _MICROSOFT.fullmatch(value) is not None and read_date(value) is None
        case dict():
            return any(map(has_date_out_of_range, value.values()))
        case list():
            return any(map(has_date_out_of_range, value))
        case _:
            return False


def written(value: Any) -> str:
    """JSON text without spaces, not escaped beyond need."""
    return json.dumps(value, ensure_ascii=False, separators=(",", ":"))


def indented(value: Any, margin: str = "") -> str:
    """JSON text as `JToken.ToString` writes it."""
    inner = f"{margin}  "
    match value:
        case dict() if value:
            members = [f"{inner}{written(name)}: {indented(item, inner)}" for name, item in value.items()]
            return "{\n" + ",\n".join(members) + f"\n{margin}}}"
        case list() if value:
            items = [inner + indented(item, inner) for item in value]
            return "[\n" + ",\n".join(items) + f"\n{margin}]"
        case float() if math.isfinite(value):
            number = _double(value)
            return number if "." in number or "E" in number else f"{number}.0"
        case float():
            return f'"{written(value)}"'
        case _:
            return written(value)


def as_text(value: str | float | bool) -> str:
    """A JSON value as .NET converts it to a string: `True`, `1E+20`, `01/31/2026 12:00:00`."""
    match value:
        case str():
            date = read_date(value)
            return date.invariant() if date else value
        case float():
            return _double(value)
        case _:
            return str(value)


def _microsoft(text: str) -> NetDate | None:
    match = _MICROSOFT.fullmatch(text)
    if match is None:
        return None
    seconds, milliseconds = divmod(int(match.group(1)), 1000)
    try:
        moment = _EPOCH + timedelta(seconds=seconds)
    except OverflowError:
        return None
    return NetDate(moment, f"{milliseconds:03}".ljust(_TICKS, "0"), "+00:00" if match["zone"] else "Z")


def _double(value: float) -> str:
    sign, digits, exponent = Decimal(repr(value)).normalize().as_tuple()
    if not isinstance(exponent, int):
        return str(value)
    power = len(digits) + exponent - 1
    minus, shown = "-" if sign else "", "".join(map(str, digits))
    if _LAST_SMALL < power < max(_FIRST_LARGE, len(digits)):
        return minus + format(Decimal((0, digits, exponent)), "f")
    mantissa = shown[0] + (f".{shown[1:]}" if shown[1:] else "")
    return f"{minus}{mantissa}E{'-' if power < 0 else '+'}{abs(power):02}"
