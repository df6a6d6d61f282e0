"""Reads local.settings.json as Core Tools does: with comments, trailing commas, numbers and booleans."""

import json
from pathlib import Path

import json5

NAME = "local.settings.json"
MAX_BYTES = 1024 * 1024


class SettingsFileError(ValueError):
    """The settings file cannot be used."""


def read_document(file: Path) -> dict[str, object]:
    """The whole file; empty if it does not exist. Raises SettingsFileError."""
    try:
        if file.stat().st_size > MAX_BYTES:
            raise ValueError(f"it is larger than {MAX_BYTES} bytes")
        raw = file.read_bytes()
        content = json5.loads(raw.decode(json.detect_encoding(raw)))
    except FileNotFoundError:
        return {}
    except (OSError, ValueError, RecursionError) as error:
        raise SettingsFileError(f"{file.name} is not JSON: {str(error).replace('<string>:', 'line ')}") from error
    if not isinstance(content, dict):
        raise SettingsFileError(f"{file.name} must contain a JSON object")
    if content.get("IsEncrypted"):
        raise SettingsFileError(f"{file.name} is encrypted: run `func settings decrypt`")
    return content


def read_values(file: Path) -> dict[str, str]:
    """The app settings in the file, as strings. Raises SettingsFileError."""
    values = next((value for name, value in read_document(file).items() if name.lower() == "values"), {})
    if not isinstance(values, dict) or any(isinstance(value, dict | list) for value in values.values()):
        raise SettingsFileError(f"every entry of Values in {file.name} must be a string, a number or a boolean")
    return {
        name: value if isinstance(value, str) else json.dumps(value)
        for name, value in values.items()
        if value is not None
    }
