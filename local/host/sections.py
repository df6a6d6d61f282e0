"""Reads typed values from host.json and the app settings that override it. A null counts as absent."""

from collections.abc import Mapping
from dataclasses import dataclass, replace
from datetime import timedelta

from ..host_rules import schedules
from .errors import HostError


@dataclass(frozen=True, slots=True)
class Section:
    """One object of host.json. Its methods raise HostError for a value of the wrong kind."""

    settings: Mapping[str, object]
    """All of the host's settings, as `effective_settings` returns them."""
    path: tuple[str, ...] = ()

    def section(self, name: str) -> "Section":
        if self.settings.get(self._key(name)) not in (None, {}):
            raise self.invalid(name, "an object")
        return replace(self, path=(*self.path, name))

    def text(self, name: str, default: str = "") -> str:
        key = self._key(name)
        if any(each.startswith(f"{key}:") for each in self.settings):
            raise self.invalid(name, "a single value, with no setting below it")
        value = self.settings.get(key)
        return default if value is None else str(value)

    def boolean(self, name: str, default: bool) -> bool:
        text = self.text(name, str(default)).lower()
        if text not in ("true", "false"):
            raise self.invalid(name, "true or false")
        return text == "true"

    def number(self, name: str, default: int) -> int:
        try:
            return int(self.text(name, str(default)).removesuffix(".0"))  # JSON may spell 16 as 16.0.
        except ValueError:
            raise self.invalid(name, "a whole number") from None

    def duration(self, name: str, default: timedelta) -> timedelta:
        """Also refuses what .NET unexpectedly reads as days, such as `24:00:00`."""
        span = schedules.parse_time_span(self.text(name, str(default)))
        if span is None or span.misreadings or span.seconds < 0:
            raise self.invalid(name, 'a time span such as "00:05:00", with days before a point, as in "1.00:00:00"')
        return timedelta(seconds=span.seconds)

    def invalid(self, name: str, expected: str) -> HostError:
        path = (*self.path, name)
        value = self.settings.get(self._key(name), "{...}")
        return HostError(
            f"{'.'.join(path)} is {value!r} in host.json or in the app setting "
            f"AzureFunctionsJobHost__{'__'.join(path)}. Use {expected}."
        )

    def _key(self, name: str) -> str:
        return ":".join((*self.path, name)).lower()
