"""Gives the local stack the commands' reader of JSON files, so that all of them accept the same files."""

from typing import TYPE_CHECKING

if TYPE_CHECKING or __package__ == "local":  # `local` is a top-level package in a clone, but not in the wheel
    from shared.operations.environment.settings_file import read_local_settings as read_values
    from shared.operations.environment.settings_file import read_object
    from shared.operations.errors import InvalidRequest as SettingsFileError
else:
    from ..operations.environment.settings_file import read_local_settings as read_values
    from ..operations.environment.settings_file import read_object
    from ..operations.errors import InvalidRequest as SettingsFileError

__all__ = ["NAME", "SettingsFileError", "read_object", "read_values"]

NAME = "local.settings.json"
