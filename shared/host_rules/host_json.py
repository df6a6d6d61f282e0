"""Reads the effective settings of the Functions host: host.json, and the app settings that override it.

The host has no API for them. Like its .NET configuration, this module names a setting by its path in lower case, such
as `extensions:servicebus:prefetchcount`.
"""

import json
import math
import os
from collections.abc import Iterator, Mapping
from pathlib import Path

from .app_settings import configuration_path
from .json_files import UnreadableFile, read_json_object
from .schedules import parse_time_span

NO_TIMEOUT = ("-1", "-1.00:00:00")
"""The values that turn `functionTimeout` off. The host compares the parsed value with minus one day."""
_DATE_PARSING = ("extensions", "cosmosDB", "serializerSettings", "dateParseHandling")
"""The path of the setting that decides whether the Cosmos DB trigger parses the strings that look like dates."""
_DEFAULT_TIMEOUT = 1800.0
_CLASSIC_CONSUMPTION_TIMEOUT = 300.0
_MAX_MARGIN = 10.0
_OVERRIDE = "azurefunctionsjobhost:"


def read_host_settings(environment: Mapping[str, str], folder: Path | None = None) -> Mapping[str, str] | None:
    """Return each setting as text, or None if host.json is missing or has a `host_json_problem`.

    Without `folder`, look where the worker runs the app.
    """
    path = _host_json(environment, folder)
    if not os.path.isfile(path):
        return None
    try:
        settings = effective_settings(read_json_object(path), environment)
    except (UnreadableFile, RecursionError):
        return None
    return {name: str(value) for name, value in settings.items()}


def host_json_problem(environment: Mapping[str, str], folder: Path | None = None) -> str | None:
    """Say why host.json cannot be read, if it exists."""
    path = _host_json(environment, folder)
    try:
        if os.path.isfile(path):
            read_json_object(path)
    except UnreadableFile as error:
        return str(error)
    return None


def known_host_settings(environment: Mapping[str, str], folder: Path | None = None) -> Mapping[str, str]:
    """Like `read_host_settings`, but if host.json cannot be read, return the app settings that override it."""
    settings = read_host_settings(environment, folder)
    return _overrides(environment) if settings is None else settings


def effective_settings(content: Mapping[str, object], environment: Mapping[str, str]) -> dict[str, object]:
    """Return each value in the content of host.json by its path, after applying the app settings that override it."""
    settings = dict(_leaves(content))
    settings.update(_overrides(environment))
    return settings


def feed_parses_dates(settings: Mapping[str, object]) -> bool:
    """Whether the Cosmos DB trigger rewrites dates in strings, and stops at one that is out of range.

    `settings` is the result of `effective_settings`, in which JSON's null still differs from the text `None`.
    """
    value = settings.get(":".join(_DATE_PARSING).lower())
    return value is None or str(value).strip().lower() not in ("none", "0")  # .NET also accepts an enum's number.


def date_parsing_edit(folder: Path) -> str | None:
    """Describe the edit of host.json that stops the Cosmos DB trigger from parsing dates.

    Return None if the file needs no edit, is missing, or has a `host_json_problem`.
    """
    try:
        settings = effective_settings(read_json_object(_host_json({}, folder)), {})
    except (UnreadableFile, RecursionError):
        return None
    if not feed_parses_dates(settings):
        return None

    # A second section of the same name would clash with the first, so add only the part of the path that is missing.
    missing = list(_DATE_PARSING)
    present: list[str] = []
    while missing and _has_setting(settings, [*present, missing[0]]):
        present.append(missing.pop(0))
    if not missing:
        return f'In host.json, set {".".join(present)} to "None".'

    value: object = "None"
    for name in reversed(missing[1:]):
        value = {name: value}
    place = f'"{present[-1]}" in host.json' if present else "host.json"
    return f'Add this line after the opening brace of {place}: "{missing[0]}": {json.dumps(value)},'


def invocation_limit(environment: Mapping[str, str]) -> float:
    """Return the seconds after which an invocation's handlers must end, shortly before the host's `functionTimeout`.

    The remaining time is for a commit, or for reporting the failure.
    """
    text = (read_host_settings(environment) or {}).get("functiontimeout", "").strip()
    if text in NO_TIMEOUT:
        return math.inf
    seconds = _CLASSIC_CONSUMPTION_TIMEOUT if environment.get("WEBSITE_SKU") == "Dynamic" else _DEFAULT_TIMEOUT
    timeout = parse_time_span(text)
    if timeout and timeout.seconds > 0:
        seconds = timeout.seconds
    return seconds - min(seconds / 10, _MAX_MARGIN)


def app_folder(environment: Mapping[str, str]) -> Path:
    """The Functions host sets the first variable. Core Tools and the local host also set the second."""
    return Path(environment.get("FUNCTIONS_APPLICATION_DIRECTORY") or environment.get("AzureWebJobsScriptRoot") or ".")


def _host_json(environment: Mapping[str, str], folder: Path | None) -> Path:
    return Path(folder or app_folder(environment), "host.json")


def _has_setting(settings: Mapping[str, object], path: list[str]) -> bool:
    """Whether there is a value at this path, or below it."""
    prefix = f"{':'.join(path).lower()}:"
    return any(f"{name}:".startswith(prefix) for name in settings)


def _leaves(value: object, *path: str) -> Iterator[tuple[str, object]]:
    if isinstance(value, dict) and (value or not path):
        for name, inner in value.items():
            yield from _leaves(inner, *path, name)
    else:
        yield ":".join(path).lower(), value


def _overrides(environment: Mapping[str, str]) -> dict[str, str]:
    overrides: dict[str, str] = {}
    for name, value in environment.items():
        path = configuration_path(name)
        if path.startswith(_OVERRIDE):
            # If two spellings of a name disagree, the host may use either, so the setting gets no usable value.
            path = path.removeprefix(_OVERRIDE)
            overrides[path] = value if overrides.get(path, value) == value else ""
    return overrides
