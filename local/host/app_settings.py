"""App settings: local.settings.json, the process environment, and what a test passes in, in rising order of weight."""

import re
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

from ..host_rules import app_settings
from ..settings_file import SettingsFileError, read_values
from .errors import HostError

DEV_CONTROLS = "LOCAL_CONTROLS"
"""Only `dev` sets this. It holds the address of each broker's control endpoint, as a JSON object."""
_REFERENCE = re.compile(r"%([^%]+)%")
# The host looks a connection up under its own name and under this prefix (Functions docs, "Connections").
_WEBJOBS_PREFIX = "AzureWebJobs"


@dataclass(frozen=True, slots=True)
class AppSettings:
    """The settings of one app, and the two ways bindings refer to them."""

    # Name to value; the worker process gets them as its environment.
    values: Mapping[str, str]

    @staticmethod
    def read(app_dir: Path, environment: Mapping[str, str], overrides: Mapping[str, str]) -> "AppSettings":
        """Merges the `Values` of local.settings.json (absent is fine), the environment and the overrides.

        Raises HostError when the file is encrypted or not what Core Tools would read.
        """
        return AppSettings({**_local_values(app_dir / "local.settings.json"), **environment, **overrides})

    def find(self, name: str) -> str | None:
        return app_settings.find_setting(self.values, name)

    def resolve(self, text: str) -> str:
        """Replaces every `%NAME%` by that setting ("Binding expressions - app settings").

        Raises HostError when a setting is missing, as the real host refuses to index the function.
        """

        def value(reference: re.Match[str]) -> str:
            name = reference.group(1)
            found = self.find(name)
            if found is None:
                raise HostError(f"'%{name}%' does not resolve to a value: set the app setting {name}")
            return found

        return _REFERENCE.sub(value, text)

    def connection(self, name: str, suffix: str = "") -> str | None:
        """The value of a connection setting, or None when neither spelling is set.

        `suffix` names one property of an identity-based connection, such as `__fullyQualifiedNamespace`.
        """
        return self.find(name + suffix) or self.find(_WEBJOBS_PREFIX + name + suffix) or None

    def is_off(self, function: str) -> bool:
        """Whether a function's trigger is to be ignored ("How to disable functions in Azure Functions")."""
        names = (separator.join((_WEBJOBS_PREFIX, function, "Disabled")) for separator in "._")
        return any(self.values.get(name, "").lower() in {"true", "1"} for name in names)


def _local_values(file: Path) -> dict[str, str]:
    try:
        return read_values(file)
    except SettingsFileError as error:
        raise HostError(str(error)) from error
