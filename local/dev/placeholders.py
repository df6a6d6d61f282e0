"""Runs an app without a setting that only some of its functions need, as the templates do.

In topology.json, such a setting has both `default` and `requiredBy`. It gets the default, and those functions are
disabled. A default without `requiredBy` is never used, because it may name a real service.
"""

from collections.abc import Iterator, Mapping

from .. import settings_file
from ..host.app_settings import AppSettings
from ..stack.isolation import excluded, isolated
from .plan import Plan


def placeholders(plan: Plan, settings: Mapping[str, str]) -> dict[str, str]:
    """Return the settings to add. None of them replaces one that the app already has."""
    find = AppSettings(settings).find
    added = {}
    for name, default, function in _requirements(plan):
        if find(name) is None:
            added[name] = default
            if find(_switch(function)) is None:
                added[_switch(function)] = "true"
    return added


def placeholder_notices(plan: Plan, added: Mapping[str, str], in_file: Mapping[str, str]) -> Iterator[str]:
    """Say which functions cannot work, and how to change that. `in_file` has the user's local.settings.json."""
    file = settings_file.NAME
    for name, _, function in _requirements(plan):
        switch = _switch(function)
        if name in added and switch in added:
            yield f"{name} is not set, so {function} is disabled, as in Azure. To run it, set {name} in {file}."
        elif in_file.get(switch) == "true":
            yield f'{function} is still disabled. Once {name} has your value, delete the line "{switch}" from {file}.'
        elif name in added:
            yield f"{name} is not set, so {function} gets its default from topology.json."


def replacements(plan: Plan, variables: Mapping[str, str]) -> dict[str, str]:
    """Return the variables that take a placeholder's place, because the terminal of `func start` may lack them."""
    return isolated({name: variables[name] for name, _, _ in _requirements(plan) if name in variables}, {})


def _requirements(plan: Plan) -> Iterator[tuple[str, str, str]]:
    """Yield a setting's name and default for each function that needs it. Only `topology` reports invalid entries."""
    entries = plan.topology.get("deployment", {}).get("appSettings")
    if not isinstance(entries, dict):
        return
    for name in plan.required_settings:
        match entries.get(name):
            case {"default": str(default), "requiredBy": list(functions)}:
                if default and not excluded({name: default}, ()):
                    yield from ((name, default, function) for function in functions)


def _switch(function: str) -> str:
    return f"AzureWebJobs.{function}.Disabled"
