"""Checks what an app does while it is imported, before a host imports it.

`load_dotenv` changes the environment after the local run has replaced its connections. Core Tools also discards the
warnings of that time.
"""

import json
import os
from collections.abc import Collection, Iterator, Mapping
from pathlib import Path
from typing import Any

from ..host_rules import app_settings
from .following import show
from .host import RUNNING_SECONDS
from .isolation import excluded, is_local, isolated
from .launcher import ROOT, module
from .part import PartFailed
from .processes import HELPER_ENVIRONMENT, output_of

_DEFAULT_CONNECTIONS = ("CosmosConnection", "AzureWebJobsStorage", "ServiceBusConnection", "EventHubConnection")
_ADDRESS_SUFFIXES = ("fullyqualifiednamespace", "accountendpoint", "accountname", "serviceuri")


async def check_import(app: Path, own: Mapping[str, str], provided: Mapping[str, str]) -> None:
    """Import the app with the settings that its host will have, and show the warnings. Raises PartFailed.

    If the import fails, the host reports why.
    """
    environment = isolated({**own, **os.environ}, provided) | HELPER_ENVIRONMENT
    environment["PYTHONPATH"] = os.pathsep.join(filter(None, (environment.get("PYTHONPATH"), str(ROOT))))
    plan = await _plan(app, environment)

    for warning in plan.get("warnings", ()):
        show(warning)
    # An app that has failed a check has no plan, but Core Tools may still run some of its functions.
    connections = plan["connections"].values() if "connections" in plan else _DEFAULT_CONNECTIONS
    check_set_at_import(plan.get("set_at_import", {}), environment, connections)


def may_be_remote(variables: Mapping[str, str], connections: Collection[str]) -> bool:
    return any(_remote_connections(variables, {}, connections)) or bool(excluded(variables, ()))


def check_set_at_import(
    variables: Mapping[str, str], settings: Mapping[str, str], connections: Collection[str]
) -> None:
    """Raise PartFailed if these variables make one of the library's `connections` remote, and warn of any other.

    `settings` are those with which the import began.
    """
    replaced = sorted(_remote_connections(variables, settings, connections))
    if replaced:
        raise PartFailed(
            f"The app's import replaces local connections with ones to Azure: {', '.join(replaced)}. "
            "If it calls load_dotenv with override=True, remove that argument. "
            "Otherwise, give each of these settings a local value where it is set, such as in .env."
        )

    others = excluded(variables, ())
    if others:
        show(
            f"Warning: The app's import sets these connections to Azure, and may use them: {', '.join(others)}. "
            "To use local services, move them from .env to local.settings.json."
        )


def _remote_connections(
    variables: Mapping[str, str], settings: Mapping[str, str], connections: Collection[str]
) -> Iterator[str]:
    """Any address counts unless it is known to be local, because not every connection string has a key."""
    for connection in connections:
        changed = app_settings.connection_settings(variables, connection)
        has_string = app_settings.connection_settings({**settings, **variables}, connection).get("", "").strip()
        for suffix, value in changed.items():
            # Beside a connection string, the library never uses the address of an identity-based connection.
            is_in_effect = not suffix if has_string else suffix.endswith(_ADDRESS_SUFFIXES)
            if is_in_effect and value.strip() and not is_local(value):
                yield connection
                break


async def _plan(app: Path, environment: Mapping[str, str]) -> dict[str, Any]:
    command = module("shared.cli.dev_plan", "idempotent-consumers", "--no-host")
    output = await output_of("Loading the app", command, app, RUNNING_SECONDS, environment, may_fail=True)
    try:
        return dict(json.loads(output.rpartition("\n")[2]))
    except ValueError:
        return {}
