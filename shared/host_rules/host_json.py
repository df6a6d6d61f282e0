"""Reads the effective settings of the Functions host: host.json, and the app settings that override it.

The host has no API for them. Like its .NET configuration, this module names a setting by its path in lower case, such
as `extensions:servicebus:prefetchcount`.
"""

import json
import math
import re
from collections.abc import Iterator, Mapping
from pathlib import Path

_MAX_BYTES = 256 * 1024
_DEFAULT_TIMEOUT = 1800.0
_CLASSIC_CONSUMPTION_TIMEOUT = 300.0
_MAX_MARGIN = 10.0
_TIME_SPAN = re.compile(r"(?:([0-9]{1,5})[.:])??([0-9]{1,2}):([0-9]{1,2})(?::([0-9]{1,2}(?:\.[0-9]{1,7})?))?")
"""A .NET `TimeSpan`: optional days, hours, minutes and optional seconds. A number alone counts days."""
_OVERRIDE = "azurefunctionsjobhost:"
# Both patterns capture strings in order to keep them. A string or comment may lack its end, so that no text is scanned
# twice.
_STRING = r'("(?:[^"\\]|\\.)*+"?)'
_COMMENT = re.compile(_STRING + r"|//[^\r\n]*+|/\*.*?(?:\*/|\Z)", re.DOTALL)
_TRAILING_COMMA = re.compile(_STRING + r"|,(?=\s*+[]}])", re.DOTALL)


def read_host_settings(environment: Mapping[str, str], folder: Path | None = None) -> Mapping[str, str] | None:
    """Return each setting as text, or None if host.json is missing, unreadable, oversized or invalid.

    Without `folder`, look where the worker runs the app. The Functions host sets the first variable below. Core Tools
    and the local host also set the second.
    """
    app_folder = environment.get("FUNCTIONS_APPLICATION_DIRECTORY") or environment.get("AzureWebJobsScriptRoot")
    try:
        return _read_file(Path(folder or app_folder or ".", "host.json")) | _overrides(environment)
    except (OSError, ValueError, RecursionError):
        return None


def invocation_limit(environment: Mapping[str, str]) -> float:
    """Return the seconds after which an invocation's handlers must end, shortly before the host's `functionTimeout`.

    The remaining time is for a commit, or for reporting the failure.
    """
    text = (read_host_settings(environment) or {}).get("functiontimeout", "").strip()
    if text in ("-1", "-1.00:00:00"):
        return math.inf
    seconds = _CLASSIC_CONSUMPTION_TIMEOUT if environment.get("WEBSITE_SKU") == "Dynamic" else _DEFAULT_TIMEOUT
    if parts := _TIME_SPAN.fullmatch(f"{text}.0:0" if text.isdecimal() else text):
        days, hours, minutes, rest = (float(part or 0) for part in parts.groups())
        seconds = ((days * 24 + hours) * 60 + minutes) * 60 + rest or seconds
    return seconds - min(seconds / 10, _MAX_MARGIN)


def _read_file(path: Path) -> dict[str, str]:
    if not path.is_file() or path.stat().st_size > _MAX_BYTES:
        raise ValueError(f"{path} is missing or too large.")
    raw = path.read_bytes()
    text = raw.decode(json.detect_encoding(raw), errors="replace")
    for pattern in (_COMMENT, _TRAILING_COMMA):
        text = pattern.sub(lambda found: found[1] or " ", text)
    if not isinstance(content := json.loads(text), dict):
        raise ValueError(f"{path} does not contain a JSON object.")
    return dict(_leaves(content))


def _leaves(value: object, *path: str) -> Iterator[tuple[str, str]]:
    if isinstance(value, dict) and (value or not path):
        for name, inner in value.items():
            yield from _leaves(inner, *path, name)
    else:
        yield ":".join(path).lower(), str(value)


def _overrides(environment: Mapping[str, str]) -> dict[str, str]:
    overrides: dict[str, str] = {}
    for name, value in environment.items():
        if (path := name.lower().replace("__", ":")).startswith(_OVERRIDE):
            # If two spellings of a name disagree, the host may use either, so the setting gets no usable value.
            path = path.removeprefix(_OVERRIDE)
            overrides[path] = value if overrides.get(path, value) == value else ""
    return overrides
