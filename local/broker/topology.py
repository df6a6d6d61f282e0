"""What readers of the topology file share: the file, its members and durations, and the error of one that is wrong."""

import json
import re
from collections.abc import Mapping
from datetime import timedelta
from pathlib import Path
from typing import Any

DURATION = re.compile(r"P(?=\d|T\d)(?:(\d+)D)?(?:T(?:(\d+)H)?(?:(\d+)M)?(?:(\d+(?:\.\d+)?)S)?)?")
# What the whole file can hold; each part of it is read by whoever makes it.
KINDS = frozenset({"queues", "topics", "eventHubs", "database", "containers", "tables", "leaseContainer", "deployment"})
KINDS |= {"serviceBusTier", "eventHubsTier"}


class TopologyError(ValueError):
    """The topology asks for something that the service, or its stand-in, does not have."""


class Members:
    """The members of one object in the topology. Every reader raises TopologyError with the path of what is wrong."""

    def __init__(self, path: str, content: object) -> None:
        """`path` names the object: `queues.orders`."""
        if not isinstance(content, Mapping):
            raise TopologyError(f"{path} must be an object")
        self.path = path
        self._content = content
        self._read: set[str] = set()

    def duration(self, name: str, default: timedelta | None = None) -> timedelta | None:
        """An ISO 8601 duration."""
        text = self._take(name, str, "an ISO 8601 duration")
        if text is None:
            return default
        try:
            return parse_duration(text)
        except TopologyError as error:
            raise self.error(name, str(error)) from error

    def is_null(self, name: str) -> bool:
        """Whether the member is present with the value null, which turns its feature off."""
        self._read.add(name)
        return self._content.get(name, "") is None

    def number(self, name: str) -> int | None:
        """A whole number."""
        if isinstance(self._content.get(name), bool):
            raise self.error(name, "must be a number")
        return self._take(name, int, "a number")

    def flag(self, name: str, default: bool) -> bool:
        """True or false."""
        value = self._take(name, bool, "true or false")
        return default if value is None else value

    def text(self, name: str) -> str | None:
        """A string."""
        return self._take(name, str, "a string")

    def texts(self, name: str) -> tuple[str, ...]:
        """A list of strings; none when it is not there."""
        values = self._take(name, list, "a list of strings") or []
        if not all(isinstance(value, str) for value in values):
            raise self.error(name, "must be a list of strings")
        return tuple(values)

    def values(self, name: str) -> Mapping[str, Any]:
        """An object whose members are data, not settings; empty when it is not there."""
        return self._take(name, dict, "an object") or {}

    def object(self, name: str) -> "Members | None":
        """An object inside this one."""
        content = self._take(name, dict, "an object")
        return None if content is None else Members(f"{self.path}.{name}", content)

    def objects(self, name: str) -> "dict[str, Members] | None":
        """The objects by name in an object inside this one."""
        content = self._take(name, dict, "an object")
        return None if content is None else _objects(f"{self.path}.{name}", content)

    def finish(self) -> None:
        """Raise TopologyError for what is there and was not asked for."""
        unknown = sorted(self._content.keys() - self._read)
        if unknown:
            raise self.error(unknown[0], "is not known to the local broker")

    def error(self, name: str, text: str) -> TopologyError:
        """An error about a member."""
        return TopologyError(f"{self.path}.{name} {text}")

    def _take[T](self, name: str, kind: type[T], what: str) -> T | None:
        self._read.add(name)
        if name not in self._content:
            return None
        value = self._content[name]
        if not isinstance(value, kind):
            raise self.error(name, f"must be {what}")
        return value


def read_document(topology: Path | Mapping[str, Any]) -> Mapping[str, Any]:
    """The content of a topology file; a content that is given already is passed on.

    Raises TopologyError when the file holds no JSON object, OSError when it cannot be read.
    """
    if not isinstance(topology, Path):
        return topology
    try:
        content = json.loads(topology.read_text(encoding="utf-8"))
    except ValueError as error:
        raise TopologyError(f"{topology} is not JSON: {error}") from error
    if not isinstance(content, dict):
        raise TopologyError(f"{topology} holds no JSON object")
    return content


def entities(document: Mapping[str, Any], kind: str) -> dict[str, Members]:
    """The entities of one kind by name. Raises TopologyError, also for a kind that nobody makes."""
    unknown = sorted(document.keys() - KINDS)
    if unknown:
        raise TopologyError(f"{unknown[0]} is not known; a topology holds {', '.join(sorted(KINDS))}")
    content = document.get(kind, {})
    if not isinstance(content, Mapping):
        raise TopologyError(f"{kind} must be an object")
    return _objects(kind, content)


def parse_duration(text: str) -> timedelta:
    """An ISO 8601 duration of days, hours, minutes and seconds; raises TopologyError."""
    match = DURATION.fullmatch(text)
    if match is None:
        raise TopologyError(f"{text!r} is not an ISO 8601 duration of days, hours, minutes and seconds")
    days, hours, minutes, seconds = (float(part or 0) for part in match.groups())
    return timedelta(days=days, hours=hours, minutes=minutes, seconds=seconds)


def _objects(path: str, content: Mapping[str, Any]) -> dict[str, Members]:
    found: dict[str, Members] = {}
    for name, value in content.items():
        if name.lower() in (other.lower() for other in found):
            raise TopologyError(f"{path}.{name} is there twice; the case of names does not count")
        found[name] = Members(f"{path}.{name}", value)
    return found
