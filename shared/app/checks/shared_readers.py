"""Finds two functions that would each get only a part of one event hub or change feed.

Service Bus is left out, because two functions can share a queue on purpose.
"""

from collections.abc import Iterator, Mapping
from contextlib import suppress
from typing import Any

from ...host_rules.app_settings import is_disabled
from ..declarations.setting_names import resolve
from ..errors import SettingsError
from .routes_and_schedules import HostProblem, declared_bindings

_SHARED = {
    "eventHubTrigger": (
        "It reads the same event hub and consumer group as {first}, so each would get only some events. "
        "Give one of them its own consumer_group=, or remove it."
    ),
    "cosmosDBTrigger": (
        "It reads the same change feed with the same leases as {first}, so each would get only some changes. "
        "Give one of them its own lease_container_prefix=, or remove it."
    ),
}


def shared_readers(app: object, settings: Mapping[str, str]) -> Iterator[HostProblem]:
    readers: dict[tuple[str, ...], str] = {}
    for function, binding in declared_bindings(app):
        # A name that is read with `os.getenv` is empty where the variable is unset.
        has_source = any(map(binding.get, ("eventHubName", "containerName", "collectionName")))
        if binding["type"] in _SHARED and has_source and not is_disabled(settings, function):
            first = readers.setdefault(_reader_of(binding, settings), function)
            if first != function:
                yield HostProblem(function, _SHARED[binding["type"]].format(first=first), first)


def _reader_of(trigger: Mapping[str, Any], settings: Mapping[str, str]) -> tuple[str, ...]:
    """Return the names under which the host keeps the trigger's position."""

    def name(*properties: str, default: str = "") -> str:
        text = str(next(filter(None, map(trigger.get, properties)), default))
        with suppress(SettingsError):
            return resolve(text, settings)
        return text

    if trigger["type"] == "eventHubTrigger":
        names = name("connection"), name("eventHubName"), name("consumerGroup", default="$Default")
        return tuple(map(str.lower, names))

    # Version 3 of the Cosmos DB extension has other names for some properties.
    connection = name("connection", "connectionStringSetting")
    database = name("databaseName")
    return (
        connection.lower(),
        database,
        name("containerName", "collectionName"),
        name("leaseConnection", "leaseConnectionStringSetting", default=connection).lower(),
        name("leaseDatabaseName", default=database),
        name("leaseContainerName", "leaseCollectionName", default="leases"),
        name("leaseContainerPrefix", "leaseCollectionPrefix"),
    )
