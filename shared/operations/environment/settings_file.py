"""Reads files in the format of local.settings.json."""

import json
import re
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from ...host_rules.json_files import UnreadableFile, read_json_object
from ..errors import InvalidRequest

_NOT_IN_ENVIRONMENT = re.compile("[\0\ud800-\udfff]")


def read_object(path: Path) -> Mapping[str, Any]:
    """Read a JSON object from a file, with its top-level names in lower case. Raises `InvalidRequest`."""
    try:
        content = read_json_object(path, parse_float=str)
    except UnreadableFile as error:
        raise InvalidRequest(str(error)) from error
    return {name.lower(): value for name, value in content.items()}


def read_settings(path: Path) -> dict[str, str]:
    """Read the app settings from a file's `Values`. Numbers and booleans become strings, and nulls are omitted."""
    content = read_object(path)
    if str(content.get("isencrypted")).lower() == "true":
        advice = "Run `func settings decrypt` first."
        if path.name == "local.settings.json":  # A plain `func start` creates an encrypted file if there is none.
            advice += " If it has no settings of yours, delete it instead: the app runs locally without that file."
        raise InvalidRequest(f"{path} is encrypted. {advice}")
    if not isinstance(values := content.get("values"), dict):
        raise InvalidRequest(f'{path} has no "Values" object. Use the format of local.settings.json.')
    return {name: _string(path, name, value) for name, value in values.items() if name and value is not None}


def read_local_settings(path: Path) -> dict[str, str]:
    """Like `read_settings`, but Core Tools needs neither the file nor its `Values`."""
    return read_settings(path) if path.exists() and read_object(path).get("values") is not None else {}


def _string(path: Path, name: str, value: object) -> str:
    if isinstance(value, dict | list):
        raise InvalidRequest(f"Setting {name} in {path} must be a string, not an object or array.")
    text = value if isinstance(value, str) else json.dumps(value)
    if "=" in name or _NOT_IN_ENVIRONMENT.search(name + text):
        raise InvalidRequest(f"Setting {name.partition('=')[0]} in {path} is not a valid environment variable.")
    return text
