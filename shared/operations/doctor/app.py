"""Asks the app itself. The other checks use the operator's settings and roles, which can differ from the app's."""

from collections.abc import Iterator
from functools import partial
from pathlib import Path

from ...app import Service
from ...host_rules.host_json import read_host_settings
from ..environment.services import Services
from ..status.app_health import State, ask_app
from .checks import Check, CheckFailed, NotChecked, Role


def checks(services: Services, folder: Path | None) -> Iterator[Check]:
    yield Check("the app is healthy", Role(Service.COSMOS, ""), partial(_check, services, folder), label="health")


async def _check(services: Services, folder: Path | None) -> str:
    if "health" not in services.runtime.declarations.endpoints:
        raise NotChecked("The app has no health route. Add `app.health()` to function_app.py, and deploy it.")
    state, text = await ask_app(services, read_host_settings(services.target.settings, folder) or {})
    if state is State.OK:
        return text
    raise CheckFailed(text) if state is State.FAILED else NotChecked(text)
