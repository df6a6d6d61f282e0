"""Gives the local stack the commands' reader of JSON files, so that all of them accept the same files."""

from pathlib import Path
from typing import TYPE_CHECKING

if TYPE_CHECKING or __package__ == "local":  # `local` is a top-level package in a clone, but not in the wheel
    from shared.operations.environment.settings_file import read_object, read_settings
    from shared.operations.errors import InvalidRequest as SettingsFileError
else:
    from ..operations.environment.settings_file import read_object, read_settings
    from ..operations.errors import InvalidRequest as SettingsFileError

__all__ = ["NAME", "SettingsFileError", "read_object", "read_values"]

NAME = "local.settings.json"


def read_values(file: Path) -> dict[str, str]:
    """The app settings in the file. Core Tools needs neither the file nor its `Values`. Raises SettingsFileError."""
    return read_settings(file) if file.exists() and read_object(file).get("values") is not None else {}
