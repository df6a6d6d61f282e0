"""Decides which of an app's functions run. One that this host cannot run is skipped, and the others are unaffected."""

from collections.abc import Iterable
from dataclasses import dataclass, field

from . import wire
from .bindings import TriggeredFunction
from .errors import HostError
from .listeners.base import Listener, Surroundings
from .listeners.registry import HTTP_TRIGGER, listener_for

_OWN_WEB_SERVER = "HttpUri"
"""With this capability (the FastAPI extension), the worker expects requests at a web server of its own."""


@dataclass(slots=True)
class Selection:
    """Each mapping is keyed by function name."""

    functions: dict[str, TriggeredFunction] = field(default_factory=dict)
    """The functions that this host can run, including disabled ones, which can still be run by hand."""
    listeners: dict[str, Listener] = field(default_factory=dict)
    skipped: dict[str, str] = field(default_factory=dict)
    """The reason why each of these functions is not triggered."""

    def enabled[T](self, by_name: dict[str, T]) -> Iterable[T]:
        return (value for name, value in by_name.items() if name not in self.skipped)


def select(indexed: wire.Indexed, surroundings: Surroundings) -> Selection:
    """Create the listeners without starting them."""
    selection = Selection()
    for each in indexed.functions:
        name = each.name
        if surroundings.settings.is_off(name):
            selection.skipped[name] = "an app setting disables it"
        try:
            function = TriggeredFunction.read(each)
            function.check_references(surroundings.settings)
            if function.trigger_type != HTTP_TRIGGER:
                selection.listeners[name] = listener_for(function, surroundings)
            elif _OWN_WEB_SERVER in indexed.capabilities:
                raise HostError("the local host does not proxy HTTP streaming (azurefunctions-extensions-http-*)")
        except HostError as error:
            selection.skipped.setdefault(name, str(error).removeprefix(f"function {name}: "))
        else:
            selection.functions[name] = function
    return selection
