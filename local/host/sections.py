"""host.json as the real host's configuration has it: names in any case, single values overridden by app settings.

Source: Functions docs, "host.json reference – Override host.json values", and .NET's environment variables provider,
whose names have `__` between their parts and no case.
"""

from collections.abc import Iterator, Mapping
from typing import Any

from .errors import HostError

_PREFIX = "azurefunctionsjobhost__"
_SEPARATOR = "__"


class Section(Mapping[str, Any]):
    """One object of host.json, with the objects in it as sections; its names are found in any case."""

    def __init__(self, content: Mapping[str, Any]) -> None:
        self._values = {
            name.lower(): Section(value) if isinstance(value, Mapping) else value
            for name, value in content.items()
            if value is not None
        }

    def __getitem__(self, name: str) -> Any:
        return self._values[name.lower()]

    def __iter__(self) -> Iterator[str]:
        return iter(self._values)

    def __len__(self) -> int:
        return len(self._values)

    def override(self, settings: Mapping[str, str]) -> None:
        """Sets what settings named `AzureFunctionsJobHost__path__to__value` say; other settings are passed over.

        Raises HostError when a path goes through a single value or ends at an object, where production would take
        neither for what was meant.
        """
        for name, value in settings.items():
            if name.lower().startswith(_PREFIX):
                self._set(name, name[len(_PREFIX) :].lower().split(_SEPARATOR), value)

    def _set(self, setting: str, path: list[str], value: str) -> None:
        *objects, last = path
        section = self
        for name in objects:
            section = section._values.setdefault(name, Section({}))
            if not isinstance(section, Section):
                raise HostError(f"the app setting {setting} goes through {name}, which is no object in host.json")
        if isinstance(section.get(last), Section):
            raise HostError(f"the app setting {setting} ends at {last}, which is an object in host.json")
        section._values[last] = value


def subsection(section: Mapping[str, Any], *path: str) -> Mapping[str, Any]:
    """The object at this path, or an empty one if it is absent or null. Raises HostError for any other value."""
    for name in path:
        inner = section.get(name)
        if inner is not None and not isinstance(inner, Mapping):
            raise HostError(f"{name} in host.json must be an object, not {inner!r}")
        section = inner or {}
    return section


def boolean(section: Mapping[str, Any], name: str, default: bool) -> bool:
    """A truth value, which an app setting spells as text, in any case. Raises HostError for anything else."""
    match section.get(name, default):
        case bool(value):
            return value
        case str(text) if text.lower() in ("true", "false"):
            return text.lower() == "true"
        case other:
            raise HostError(f"{name} in host.json is true or false, not {other!r}")


def number(section: Mapping[str, Any], name: str, default: int) -> int:
    """A whole number, which an app setting spells as text. Raises HostError for anything else."""
    value = section.get(name, default)
    try:
        return int(value)
    except (TypeError, ValueError, OverflowError) as error:
        raise HostError(f"{name} in host.json is a whole number, not {value!r}") from error
