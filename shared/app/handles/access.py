"""Finds the app that serves code outside a handler, such as a plain route or a `once` function.

A handle looks for the running handler, then for the calling or an open harness, and then for a running app.
"""

import asyncio
from abc import ABC, abstractmethod
from collections.abc import Callable, Coroutine, Sequence
from contextvars import ContextVar
from typing import Any

from ...idempotency import Store
from .context import Scope

type Read = Callable[[Store], Coroutine[Any, Any, Any]]


class Access(ABC):
    """What a running app, or a harness, offers to code outside its handlers."""

    def __init__(self, handles: Sequence[object], location_of: Callable[[str], object], scope: Scope) -> None:
        """`handles` and `location_of` come from the app's `Declarations`, which this module cannot import."""
        self.handles = handles
        self.location_of = location_of
        self.scope = scope

    @property
    def is_running(self) -> bool:
        return True

    @abstractmethod
    def read(self, container: str, read: Read) -> Any:
        """Call `read` with the container's store. Return its result to a `def` function, and otherwise a coroutine."""

    @abstractmethod
    def check_dependency(self, dependency: object) -> None:
        """Raise `LookupError` if the calling code must not get this dependency."""


RUNNING_APPS: list[Access] = []
OPEN_HARNESSES: list[Access] = []
"""A context variable would not reach other threads, or a test that runs in another context than its fixture."""
CALLING_HARNESS: ContextVar[Access | None] = ContextVar("idempotent_consumers.harness", default=None)


def access_to(handle: object) -> Access:
    """Return the app that declares a setting or dependency, or else the latest app. Raises `LookupError`."""
    apps = _visible_apps()
    return (_owners(handle, apps) or apps)[-1]


def access_to_container(container: object, name: str) -> Access:
    """Return the app that has the container. Raises `LookupError` rather than choose between two databases."""
    owners = _owners(container, _visible_apps())
    if not owners:
        raise LookupError(f"The app has no container {name!r}. Register the blueprint that declares it.")

    locations = {app.location_of(name) for app in owners}
    if len(locations) > 1:
        raise LookupError(
            f"Blueprints with different databases or connections share the container {name!r}. "
            "Declare it on each of them."
        )
    return owners[-1]


def running_loop() -> asyncio.AbstractEventLoop | None:
    try:
        return asyncio.get_running_loop()
    except RuntimeError:
        return None


def _visible_apps() -> Sequence[Access]:
    """Return the apps that the calling code may use. Raises `LookupError` if there are none.

    A harness hides every running app, so that a test cannot reach Azure.
    """
    calling = CALLING_HARNESS.get()
    if calling:
        return [calling]

    apps = OPEN_HARNESSES.copy() or [app for app in RUNNING_APPS.copy() if app.is_running]
    if not apps:
        raise LookupError(
            "Stores, settings and dependencies are available only while the app runs. Read them inside a function, "
            "not at import, and register their blueprint. In a test, use `with Harness(app):`."
        )
    return apps


def _owners(handle: object, apps: Sequence[Access]) -> Sequence[Access]:
    """Return the apps that declare the handle.

    Two apps can declare equal handles, so those that have this very object come first.
    """
    declaring = [app for app in apps if any(declared is handle for declared in app.handles)]
    return declaring or [app for app in apps if handle in app.handles]
