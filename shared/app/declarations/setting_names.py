"""Resolves `%Setting%` in the names of entities, databases and containers, as the Functions host does in a binding.

Everything in the app uses a name as it is declared, including keys and stored documents. Only the code that addresses
an Azure service resolves it.
"""

import json
from collections.abc import Iterable, Iterator, Mapping
from functools import partial
from typing import Any

from pydantic import ValidationError

from ...host_rules.app_settings import find_setting
from ..errors import SettingsError
from ..function_builders import builders_of, function_of
from ..settings.connections import read_all
from ..topology.model import Topology
from .declarations import SETTING_REFERENCE, Declarations, Trigger

_SECTIONS = ("queues", "topics", "eventHubs", "containers", "tables")


def resolve(name: str, environment: Mapping[str, str]) -> str:
    """Replace each `%Setting%` in `name`. Raises `SettingsError` if a setting is missing."""
    return SETTING_REFERENCE.sub(lambda found: _value(found[1], environment), name)


def name_settings(declarations: Declarations) -> list[str]:
    """Return the settings that the app's names and schedules refer to."""
    schedules = [each.source for each in declarations.consumers.values() if each.trigger is Trigger.TIMER]
    return settings_in([*names_in(declarations.topology), *schedules])


def settings_in(texts: Iterable[str]) -> list[str]:
    """Return the name of each `%Setting%` in the texts, once."""
    found = (setting for text in texts for setting in SETTING_REFERENCE.findall(text))
    return list(dict.fromkeys(setting.replace(":", "__") for setting in found))


def binding_settings(app: object) -> list[str]:
    """Return the settings that the bindings of the app's functions refer to, including its plain functions.

    The host disables a function if one is missing. The other functions run, so the runtime does not require them.
    """
    functions = map(function_of, builders_of(app))
    values = [value for each in functions for text in each.get_raw_bindings() for value in json.loads(text).values()]
    return settings_in(value for value in values if isinstance(value, str))


def missing_names(declarations: Declarations, environment: Mapping[str, str]) -> list[str]:
    return [setting for setting in name_settings(declarations) if not find_setting(environment, setting)]


def resolved_topology(declarations: Declarations, environment: Mapping[str, str]) -> Topology:
    """Return the topology with the names that its resources have in this environment.

    Raises `SettingsError` if a name or schedule lacks a setting, Azure would refuse a name, or two names coincide.
    """
    if not (settings := name_settings(declarations)):
        return declarations.topology
    read_all(*(partial(_value, setting, environment) for setting in settings))
    content = declarations.topology.to_json()
    for topic in content["topics"].values():
        topic["subscriptions"] = _renamed(topic["subscriptions"], environment)
    for hub in content["eventHubs"].values():
        hub["consumerGroups"] = list(_renamed(dict.fromkeys(hub["consumerGroups"]), environment))
    content |= {key: _renamed(content[key], environment) for key in _SECTIONS if key in content}
    content |= {key: resolve(content[key], environment) for key in ("database", "leaseContainer") if key in content}
    try:
        return Topology.from_json(content)
    except ValidationError as error:  # Show the declared names, because a wrong value may be a secret.
        declared = {resolve(name, environment): name for name in names_in(declarations.topology)}
        faults = [
            f"{'.'.join(declared.get(str(step), str(step)) for step in each['loc'] if step != '[key]') or 'topology'}: "
            f"{each['msg'].rstrip('.')}."
            for each in error.errors()
        ]
        raise SettingsError(f"The app settings give names that Azure refuses. {' '.join(faults)}") from None


def names_in(topology: Topology) -> Iterator[str]:
    yield from (*topology.queues, *topology.topics, *topology.event_hubs, *topology.containers, *topology.tables)
    yield from (name for topic in topology.topics.values() for name in topic.subscriptions)
    yield from (name for hub in topology.event_hubs.values() for name in hub.consumer_groups)
    yield from (topology.database, topology.lease_container)


def _renamed(entries: Mapping[str, Any], environment: Mapping[str, str]) -> dict[str, Any]:
    declared: dict[str, str] = {}
    for name in entries:
        if (other := declared.setdefault(resolve(name, environment), name)) != name:
            raise SettingsError(
                f"{other!r} and {name!r} name the same resource. Give the setting another value, or use one of the "
                "names everywhere: in the code, and as the key of the existing entry in topology.json."
            )
    return {value: entries[name] for value, name in declared.items()}


def _value(setting: str, environment: Mapping[str, str]) -> str:
    if not (value := find_setting(environment, setting)):
        raise SettingsError(f"{setting}: Expected the text for %{setting}%, but the setting is missing or empty.")
    if SETTING_REFERENCE.search(value):
        raise SettingsError(f"{setting}: Expected the text for %{setting}%, not a reference to another setting.")
    return value
