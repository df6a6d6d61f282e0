"""Reads files in the format of local.settings.json, as leniently as Azure Functions Core Tools does."""

import json
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import json5

from ..errors import InvalidRequest

_MAX_BYTES = 256 * 1024
"""The maximum file size. Real settings files are far smaller. The slow json5 parser needs seconds for this much."""


def read_object(path: Path) -> Mapping[str, Any]:
    """Read a JSON object from a file, with its top-level names in lower case. Raises `InvalidRequest`.

    Accepts UTF-8, UTF-16 and UTF-32, a byte order mark, comments and trailing commas.
    """
    try:
        with path.open("rb") as file:
            raw = file.read(_MAX_BYTES + 1)
    except OSError as error:
        raise InvalidRequest(f"Cannot read {path}: {error.strerror}.") from error
    if len(raw) > _MAX_BYTES:
        raise InvalidRequest(f"{path} is larger than the limit of {_MAX_BYTES // 1024} KiB.")
    try:
        content = _parse(raw.decode(json.detect_encoding(raw), errors="replace"))
    except (ValueError, RecursionError) as error:
        raise InvalidRequest(f"Invalid JSON in {path}: {str(error).replace('<string>:', 'line ')}.") from None
    if not isinstance(content, dict):
        raise InvalidRequest(f"{path} must contain a JSON object.")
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


def _parse(text: str) -> object:
    """Parse the text as plain JSON if possible, and otherwise with the more lenient but far slower json5."""
    try:
        return json.loads(text, parse_float=str)
    except ValueError:
        return json5.loads(text, parse_float=str)


def _string(path: Path, name: str, value: object) -> str:
    if isinstance(value, dict | list):
        raise InvalidRequest(f"Setting {name} in {path} must be a string, not an object or array.")
    text = value if isinstance(value, str) else json.dumps(value)
    # json5 decodes an escaped surrogate pair as two separate characters. Converting to UTF-16 and back joins them.
    text = text.encode("utf-16", "surrogatepass").decode("utf-16", "replace")
    if "\ufffd" in name + text:
        raise InvalidRequest(f"Setting {name} in {path} is not valid UTF-8. Save the file as UTF-8.")
    if "=" in name or "\0" in name + text:
        raise InvalidRequest(f"Setting {name.partition('=')[0]} in {path} is not a valid environment variable.")
    return text
