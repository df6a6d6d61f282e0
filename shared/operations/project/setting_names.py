"""Finds the names of app settings that Azure refuses for a Linux function app."""

import re
from collections.abc import Iterator, Mapping
from typing import Any

from ...app import Service, declarations_of
from ...app.declarations.setting_names import binding_settings, name_settings
from .plain_functions import bound_connections

_REFUSED = re.compile(r"[^A-Za-z0-9_.]")
_RULE = "a name can have only letters, digits, underscores and periods"


def name_warnings(app: object, app_settings: Mapping[str, Any]) -> Iterator[str]:
    """Describe each such name in the code, and in `app_settings`, the entry `deployment.appSettings`."""
    declarations = declarations_of(app)
    names = [
        *declarations.settings,
        *(declarations.connections[service] for service in Service),
        *name_settings(declarations),
        *binding_settings(app),
        *(name.replace(":", "__") for name in bound_connections(app, {})),  # The host reads A:B from A__B.
        *app_settings,
    ]
    for name in dict.fromkeys(names):
        if _REFUSED.search(name):
            yield (
                f"Azure refuses the app setting {name!r}: {_RULE}. "
                f"Rename it to {_accepted(name)!r} wherever the code, topology.json and your settings have it."
            )
    functions = [function for entry in app_settings.values() for function in entry.get("requiredBy", ())]
    for function in dict.fromkeys(functions):
        if _REFUSED.search(function):
            yield (
                f"Azure refuses the app setting 'AzureWebJobs.{function}.Disabled', which requiredBy sets: {_RULE}. "
                f"Pass function_name={_accepted(function)!r} to that consumer, and use that name in requiredBy."
            )


def _accepted(name: str) -> str:
    return _REFUSED.sub("_", name.replace(":", "__"))
