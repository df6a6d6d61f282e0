""".NET's TimeSpan, as host.json and timer triggers spell durations."""

import re
from datetime import timedelta

from .errors import HostError

# `TimeSpan.Parse`: days alone, or [d.]hh:mm[:ss[.fffffff]]. With seconds, a colon may also follow the days.
_TIMESPAN = re.compile(r"(?:(\d+)(?:\.|:(?=.*:.*:)))?(\d+):(\d+)(?::(?=.)(\d*)(?:\.(0*\d{1,7}))?)?", re.ASCII)
_LAST_DAY, _LAST_HOUR, _LAST_MINUTE = 10_675_199, 23, 59
# Digits of a fraction that a timedelta keeps; .NET has one more.
_MICROSECONDS = 6


def timespan(text: str) -> timedelta:
    """A .NET TimeSpan such as `00:05:00`, `1.00:00:00` or `00:00:00.5`.

    Raises HostError for anything else, and for `24:00:00`, which .NET takes for 24 days.
    """
    match = _TIMESPAN.fullmatch(text)
    if match is None:
        raise HostError(f"{text!r} is no time span: write it as hh:mm:ss")
    days, hours, minutes, seconds = (int(group or 0) for group in match.groups()[:4])
    if days > _LAST_DAY or hours > _LAST_HOUR or max(minutes, seconds) > _LAST_MINUTE:
        raise HostError(f"{text!r} is no time span: days are written before a point, as in 1.00:00:00")
    fraction = int((match.group(5) or "").ljust(_MICROSECONDS, "0")[:_MICROSECONDS])
    return timedelta(days=days, hours=hours, minutes=minutes, seconds=seconds, microseconds=fraction)


def lenient_timespan(text: str) -> timedelta:
    """Also accept what .NET reads as days: a number alone, and `24:00:00`. Raises HostError."""
    text = text.strip()
    if re.fullmatch("[0-9]+", text):
        text += ".0:0"
    elif (found := re.fullmatch("([0-9]+):[0-9]+:[0-9]+", text)) and int(found[1]) > _LAST_HOUR:
        text = text.replace(":", ".", 1)
    return timespan(text)
