"""Chooses the environment that a command acts on. All settings come from one source, never from two."""

import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path

import psutil  # type: ignore[import-untyped,unused-ignore]

from .errors import InvalidRequest
from .settings_file import read_object, read_settings

DEV_SETTINGS = Path(".idempotent-consumers/settings.json")
"""Written into the app folder by a running `dev`: the format of local.settings.json, plus "Pid"."""
_DEV = "local dev"
_CONNECTIONS = ("CosmosConnection", "ServiceBusConnection", "EventHubConnection", "AzureWebJobsStorage")
_KEYLESS = ("__accountendpoint", "__fullyqualifiednamespace")
_ENDPOINT = re.compile(r"(?:accountendpoint=https?|endpoint=sb)://([\w.:-]+)(?:[/;]|$)", re.IGNORECASE)


@dataclass(frozen=True, slots=True)
class Target:
    """The environment that a command acts on. `str()` names it and its hosts, and contains no secret."""

    name: str
    """Where the settings come from, such as `azd environment prod`."""
    settings: Mapping[str, str] = field(repr=False)
    file: Path | None = None
    """Of a target that can change between two commands: `dev` stops, or another azd environment is selected."""

    @property
    def is_dev(self) -> bool:
        """Whether the target is a running `dev`, which generates the connection settings itself."""
        return self.name == _DEV

    def __str__(self) -> str:
        hosts = sorted({host for name, value in self.settings.items() if (host := _host(name, value))})
        return f"{self.name} ({', '.join(hosts)})" if hosts else self.name


def find_target(folder: Path, environment: Mapping[str, str], settings_file: Path | None = None) -> Target:
    """The first that exists: `settings_file`, a running `dev`, the selected azd environment, connections in
    environment variables, local.settings.json. Raises `InvalidRequest`."""
    if settings_file:
        return Target(str(settings_file), read_settings(settings_file))
    if dev_is_running(folder):
        return Target(_DEV, read_settings(folder / DEV_SETTINGS), folder / DEV_SETTINGS)
    selected = _azd_environment(folder, environment)
    if selected and (path := folder / ".azure" / selected / "settings.json").exists():
        return Target(f"azd environment {selected}", read_settings(path), path)
    if not connections_in(environment):
        if selected:  # local.settings.json may point to another environment
            raise InvalidRequest(
                f"The selected azd environment has no .azure/{selected}/settings.json."
                " Run `azd provision`, start `idempotent-consumers dev`, or pass --settings FILE."
            )
        if (path := folder / "local.settings.json").exists():
            return Target(path.name, read_settings(path))
    return Target("environment variables", environment)


def connections_in(settings: Mapping[str, str]) -> set[str]:
    """The settings that make up connections, also under the app's own names. Windows reports names in upper case."""
    prefixes = {name: name.partition("__")[0].upper() for name, value in settings.items() if value}
    found = {*map(str.upper, _CONNECTIONS), *(prefixes[name] for name in prefixes if _host(name, settings[name]))}
    return {name for name, prefix in prefixes.items() if prefix in found}


def _host(name: str, value: str) -> str | None:
    """The database account or namespace that a setting points to."""
    keyless = name.lower().endswith(_KEYLESS)
    found = re.fullmatch(r"(?:\w+://)?([\w.:-]+)/?", value) if keyless else _ENDPOINT.search(value)
    return found[1] if found else None


def dev_is_running(folder: Path) -> bool:
    """Whether the process that wrote `DEV_SETTINGS` is still alive."""
    if not (path := folder / DEV_SETTINGS).exists():
        return False
    pid = read_object(path).get("pid")
    try:
        return isinstance(pid, int) and pid > 0 and psutil.Process(pid).status() != psutil.STATUS_ZOMBIE
    except psutil.NoSuchProcess:
        return False


def _azd_environment(folder: Path, environment: Mapping[str, str]) -> str | None:
    config = folder / ".azure" / "config.json"
    name = environment.get("AZURE_ENV_NAME") or (config.exists() and read_object(config).get("defaultenvironment"))
    return str(name) if name else None
