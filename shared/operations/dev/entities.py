"""Finds the queues, topics and event hubs of an app's plain functions, which a running `dev` command has created."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from ..environment.settings_file import read_object
from ..errors import InvalidRequest

STORAGE_QUEUE = "storage queue"


@dataclass(frozen=True, slots=True)
class DevEntity:
    """An entity that a trigger or an output binding names."""

    kind: str
    """`STORAGE_QUEUE`, or the value of a `DestinationKind`."""
    name: str
    requires_session: bool
    base64: bool
    """Whether host.json expects the messages of Storage queues in base64."""
    connection_string: str = field(repr=False)


class DevEntities:
    """Reads them from the settings file that `dev` writes."""

    def __init__(self, settings_file: Path, settings: Mapping[str, str]) -> None:
        self._content = read_object(settings_file)
        self._settings = settings
        self._bindings = self._content.get("entities", ())
        self.consumed: list[str] = self._content.get("consumed", [])
        """The sources of the app's idempotent consumers."""
        self._skipped: Mapping[str, str] = self._content.get("skipped", {})

    @property
    def names(self) -> set[str]:
        """The names of the entities, and of the functions that they trigger."""
        triggered = {each["function"] for each in self._bindings if each["is_trigger"]}
        return triggered | {each["name"] for each in self._bindings}

    def find(self, name: str) -> DevEntity | None:
        """Return the entity with this name, or else the one that triggers the function with this name.

        Return None if there is none, or if an idempotent consumer reads it. Raises `InvalidRequest` if it is ambiguous,
        or if `dev` skips every function that it would trigger.
        """
        if name in self.consumed:
            return None
        named = [each for each in self._bindings if each["name"].lower() == name.lower()]
        triggers = [each for each in named if each["is_trigger"]]
        by_function = [each for each in self._bindings if each["is_trigger"] and each["function"] == name]
        if len({each["kind"] for each in triggers}) > 1 and not by_function:
            functions = ", ".join(f"{each['function']} ({each['kind']})" for each in triggers)
            raise InvalidRequest(f"Several entities are named {name!r}. Pass the name of a function: {functions}.")
        if not (found := by_function or triggers or named):
            return None
        self.require_running([each["function"] for each in by_function or triggers])
        first, sessions = found[0], all(each["sessions"] for each in found)
        connection_string = self._settings[first["connection"]]
        return DevEntity(first["kind"], first["name"], sessions, self._content["queuesusebase64"], connection_string)

    def require_running(self, functions: Sequence[str]) -> None:
        """Raise `InvalidRequest` if `dev` skips all of these functions."""
        if functions and all(each in self._skipped for each in functions):
            raise InvalidRequest(
                f"Nothing was sent, because `dev` skips {functions[0]}: {self._skipped[functions[0]]}. "
                "To try a duplicate, call the function twice in a test, inside `with Harness(app):`."
            )
