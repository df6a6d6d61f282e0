"""Finds the entities and connections that plain and `once` functions need and the templates do not provide.

`topology` does not add them by itself, because a binding does not say whether it means a new resource or an existing
one. Each warning has the edit or command that provides what is missing.
"""

import json
import re
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from itertools import chain
from pathlib import Path
from typing import Any, NamedTuple

from ...app import Declarations, Service, SettingsError, declarations_of
from ...app.declarations.discovery import GENERATED
from ...app.declarations.setting_names import resolve
from ...app.function_builders import builders_of, function_of
from ...host_rules.app_settings import connection_name, connection_settings
from .deployment import azd_variable_name
from .storage_entities import BLOB_CONTAINER, QUEUE, StorageEntity, StorageKind
from .templates import templates_set

_HOST_STORAGE = "AzureWebJobsStorage"


class _Extension(NamedTuple):
    service: Service | None = None
    """None if the templates cannot create this service."""
    default_connection: str = ""
    roles: str = "the roles that the binding needs"


_EXTENSIONS = {
    "queue": _Extension(Service.STORAGE, _HOST_STORAGE, "Storage Queue Data Contributor"),
    "blob": _Extension(Service.STORAGE, _HOST_STORAGE, "Storage Blob Data Owner and Storage Queue Data Contributor"),
    "table": _Extension(Service.STORAGE, _HOST_STORAGE, "Storage Table Data Contributor"),
    "servicebus": _Extension(Service.SERVICE_BUS, "ServiceBus", "Azure Service Bus Data Receiver or Data Sender"),
    "eventhub": _Extension(Service.EVENT_HUBS, "", "Azure Event Hubs Data Receiver or Data Sender"),
    "cosmosdb": _Extension(Service.COSMOS, "CosmosDB", "Cosmos DB Built-in Data Contributor"),
}
"""The keys are binding types in lower case, without the suffix `Trigger`."""
_CONNECTION_PROPERTIES = ("connection", "connectionStringSetting", "topicEndpointUri", "topicKeySetting")
_ADDRESS_SUFFIXES = (
    "__accountName",
    "__blobServiceUri",
    "__queueServiceUri",
    "__tableServiceUri",
    "__fullyQualifiedNamespace",
    "__accountEndpoint",
    "__topicEndpointUri",
)
_IDENTITY_SUFFIXES = ("__clientId", "__managedIdentityResourceId")
_DEAD_LETTERS = re.compile(r"(/\$Transfer)?/\$DeadLetterQueue$", re.IGNORECASE)
_EXPRESSION = "{"
"""Begins a binding expression, whose value is known only at run time."""
_NOT_TO_CREATE = re.compile(r".*-poison|app-package|azure-webjobs-.*|\$.*|https?:", re.IGNORECASE)
"""Matches a name in Storage that the host, the templates or Azure itself creates, and the start of a blob's URL."""


@dataclass(frozen=True, slots=True)
class _Entity:
    label: str
    path: tuple[str, ...]
    """Where topology.json lists it. The last step is its name."""
    edit: dict[str, Any] = field(compare=False)
    """The JSON that adds it to topology.json."""
    database: str = ""
    note: str = field(default="", compare=False)


class _Need(NamedTuple):
    extension: _Extension
    connection: str
    entity: _Entity | StorageEntity | None


def plain_bindings(app: object) -> dict[str, list[dict[str, Any]]]:
    """Return the bindings of each plain function by its name, in the format that the host receives."""
    functions = [function_of(each) for each in builders_of(app) if each not in GENERATED]
    return {str(each.get_function_name()): list(map(json.loads, each.get_raw_bindings())) for each in functions}


def bound_entities(app: object) -> set[str]:
    """Return the entries of topology.json that plain functions use, in lower case, such as `queues.mails`."""
    paths = [need.entity.path for need in _needs(app) if isinstance(need.entity, _Entity)]
    return {".".join(path[:length]).casefold() for path in paths for length in (2, len(path))}


def bound_connections(app: object, settings: Mapping[str, str]) -> list[str]:
    """Return the connections of plain functions, by the names under which the host would find them in `settings`."""
    names = [_connection_in(settings, need.connection) for need in _needs(app)]
    return [name for name in names if name]


def bound_broker_entities(app: object, settings: Mapping[str, str]) -> Iterator[tuple[str, str]]:
    """Yield the connection and the name of each Service Bus queue, topic and event hub of a plain function."""
    for need in _needs(app):
        connection = _connection_in(settings, need.connection)
        is_broker = need.extension.service in (Service.SERVICE_BUS, Service.EVENT_HUBS)
        if connection and is_broker and isinstance(need.entity, _Entity):
            yield connection, need.entity.path[1]


def own_broker_bindings(app: object) -> Iterator[tuple[Service, str, str, bool]]:
    """Yield the service, entity and group of each binding to the app's own namespaces, and whether it is a trigger."""
    connections = declarations_of(app).connections
    for binding in chain.from_iterable(plain_bindings(app).values()):
        for extension, connection, entity in _needs_of(binding):
            service = extension.service
            if service not in (Service.SERVICE_BUS, Service.EVENT_HUBS) or not isinstance(entity, _Entity):
                continue

            own = connections[service]
            if "%" in connection or connection_name({own: ""}, connection).casefold() == own.casefold():
                group = entity.path[3] if entity.path[2:] else ""
                yield service, entity.path[1], group, binding["type"].endswith("Trigger")


def provisioning_warnings(app: object, folder: Path, settings: Mapping[str, str]) -> list[str]:
    """Describe what the project's templates lack. `settings` are those of the function app, as far as known."""
    templates = _Templates(declarations_of(app), folder, settings)
    functions_by_advice: dict[str, list[str]] = {}
    for need, functions in _needs(app).items():
        if advice := templates.advice(need):
            functions_by_advice.setdefault(advice, []).extend(functions)
    return [f"{', '.join(dict.fromkeys(names))}: {advice}" for advice, names in functions_by_advice.items()]


def _needs(app: object) -> dict[_Need, list[str]]:
    """Return the functions that have each need. Triggers come first, because only they say if a queue has sessions."""
    bindings = [(function, each) for function, own in plain_bindings(app).items() for each in own]
    bindings.sort(key=lambda pair: not pair[1]["type"].endswith("Trigger"))
    needs: dict[_Need, list[str]] = {}
    for function, binding in bindings:
        for need in _needs_of(binding):
            needs.setdefault(need, []).append(function)
    return needs


def _needs_of(binding: Mapping[str, Any]) -> Iterator[_Need]:
    kind = binding["type"].lower().removesuffix("trigger")
    texts = {key: value for key, value in binding.items() if value and isinstance(value, str)}
    connections = [texts[key] for key in _CONNECTION_PROPERTIES if key in texts]
    if kind not in _EXTENSIONS:
        yield from (_Need(_Extension(), each, None) for each in connections)
        return
    extension = _EXTENSIONS[kind]
    connection = connections[0] if connections else extension.default_connection
    yield _Need(extension, connection, _entity(kind, texts, has_sessions=bool(binding.get("isSessionsEnabled"))))
    if binding["type"] == "cosmosDBTrigger" and "databaseName" in texts:
        database = texts.get("leaseDatabaseName", texts["databaseName"])
        leases = _container("lease container", database, texts.get("leaseContainerName", "leases"), "/id")
        yield _Need(extension, texts.get("leaseConnection", connection), leases)


def _entity(kind: str, binding: Mapping[str, str], *, has_sessions: bool) -> _Entity | StorageEntity | None:
    """Return the entity that a binding names, or None if there is none to create."""
    is_trigger = binding["type"].endswith("Trigger")
    sessions = {"requiresSession": True} if has_sessions else {}
    # As is Azure's default. Detection would drop different messages whose producer gives them the same id.
    no_detection: dict[str, Any] = {"duplicateDetectionHistoryTimeWindow": None}
    match kind, binding:
        case "queue", {"queueName": name}:
            return _in_storage(QUEUE, name)
        case "blob", {"path": path}:
            return _in_storage(BLOB_CONTAINER, path.partition("/")[0])
        case "table", {"tableName": name}:
            return _listed(f"table {name!r}", "tables", name, {"partitionKeyPath": "/id"})
        case "servicebus", {"queueName": path}:
            name = _DEAD_LETTERS.sub("", path)
            return _listed(f"Service Bus queue {name!r}", "queues", name, no_detection | sessions)
        case "servicebus", {"topicName": topic, "subscriptionName": path} if is_trigger:
            name = _DEAD_LETTERS.sub("", path)
            edit: dict[str, Any] = {"topics": {topic: no_detection | {"subscriptions": {name: sessions}}}}
            return _Entity(f"subscription {name!r} of topic {topic!r}", ("topics", topic, "subscriptions", name), edit)
        case "servicebus", {"topicName": name}:
            return _listed(f"topic {name!r}", "topics", name, no_detection)
        case "eventhub", {"eventHubName": hub, "consumerGroup": name} if name.casefold() != "$default":
            label = f"consumer group {name!r} of event hub {hub!r}"
            edit = {"eventHubs": {hub: {"consumerGroups": [name]}}}
            return _Entity(label, ("eventHubs", hub, "consumerGroups", name), edit)
        case "eventhub", {"eventHubName": name}:
            return _listed(f"event hub {name!r}", "eventHubs", name, {})
        case "cosmosdb", {"databaseName": database, "containerName": name}:
            # Only in an output binding is partitionKey a path. In an input binding, it is a value.
            key = binding.get("partitionKey", "")
            return _container("Cosmos DB container", database, name, key if key.startswith("/") else None)
    return None


def _listed(label: str, section: str, name: str, entry: Mapping[str, object]) -> _Entity | None:
    return None if _EXPRESSION in name else _Entity(label, (section, name), {section: {name: entry}})


def _container(kind: str, database: str, name: str, key: str | None) -> _Entity | None:
    if _EXPRESSION in database + name:
        return None
    edit = {"containers": {name: {"partitionKeyPath": key or "/id"}}}
    note = "" if key else " (with your documents' partition key, which cannot be changed later)"
    return _Entity(f"{kind} {name!r}", ("containers", name), edit, database, note)


def _in_storage(kind: StorageKind, name: str) -> StorageEntity | None:
    if not name or _EXPRESSION in name or _NOT_TO_CREATE.fullmatch(name):
        return None
    return StorageEntity(kind, name)


def _connection_in(settings: Mapping[str, str], connection: str) -> str:
    """The result is empty if a setting holds the name, because that setting's value must not be printed."""
    return "" if not connection or "%" in connection else connection_name(settings, connection)


class _Templates:
    """What the templates create and set, according to topology.json."""

    def __init__(self, declarations: Declarations, folder: Path, deployed: Mapping[str, str]) -> None:
        self._declarations, self._folder, self._deployed = declarations, folder, deployed
        self._topology = topology = declarations.topology
        self._app_settings: dict[str, Any] = topology.deployment.get("appSettings", {})
        defaults = {name: entry.get("default", "") for name, entry in self._app_settings.items()}
        self._values = {**defaults, **deployed}
        self._content = topology.to_json()
        if declarations.relay_functions:
            self._content["containers"][topology.lease_container] = {}
        self._has_service = {
            Service.STORAGE: True,
            Service.SERVICE_BUS: bool(topology.queues or topology.topics),
            Service.EVENT_HUBS: bool(topology.event_hubs),
            Service.COSMOS: bool(topology.containers),
        }

    def advice(self, need: _Need) -> str | None:
        """Say what is missing and how to provide it. Return None if nothing is, or if that cannot be known."""
        service = need.extension.service
        own_names = self._connections_to(service)
        connection = _connection_in(self._values | dict.fromkeys(own_names, ""), need.connection)
        if not connection:
            return None
        is_own = connection.casefold() in map(str.casefold, own_names)
        is_set = bool(service and is_own and self._has_service[service])
        chosen = self._chosen_settings(connection, with_deployed=not is_set)
        if _names_a_resource(chosen):
            return None if is_set else _identity_advice(connection, chosen, need.extension.roles)

        creation = self._steps_to_create(need.entity) if need.entity else []
        if is_set:
            if not (need.entity and creation):
                return None
            return f"The templates do not create the {need.entity.label}. {_instruction(creation)}"

        purpose = f" for the {need.entity.label}" if need.entity else ""
        sentences = [f"The templates do not set the connection {connection!r}{purpose}."]
        if own_names and not _names_a_resource(self._chosen_settings(own_names[0], with_deployed=False)):
            steps = [] if is_own else [f"change the binding's connection to {own_names[0]!r}"]
            steps += creation
            if steps:
                sentences.append(_instruction(steps, "To use the templates' resources, "))
        variable = azd_variable_name(connection)
        steps = [
            _merge({"deployment": {"appSettings": {connection: {"variable": variable}}}}),
            f"store the setting's value with `azd env set-secret {variable}`",
        ]
        sentences.append(_instruction(steps, "To use an existing resource, "))
        return " ".join(sentences)

    def _connections_to(self, service: Service | None) -> list[str]:
        """Return the connections that the templates point to their own resource, if they create one."""
        if service is None:
            return []
        declared = self._declarations.connections[service]
        return [_HOST_STORAGE, declared] if service is Service.STORAGE else [declared]

    def _chosen_settings(self, connection: str, *, with_deployed: bool) -> set[str]:
        """Return the suffixes, in lower case, of the connection's settings that the user has provided."""
        suffixes = set(connection_settings(self._app_settings, connection))
        if with_deployed:
            suffixes |= {suffix for suffix, value in connection_settings(self._deployed, connection).items() if value}
        for suffix in ("", *_ADDRESS_SUFFIXES, *_IDENTITY_SUFFIXES):
            if templates_set(self._folder, connection + suffix):
                suffixes.add(suffix.casefold())
        return suffixes

    def _has(self, entity: _Entity) -> bool:
        if entity.database:  # Only Cosmos DB has names that depend on case.
            containers = map(self._resolved, self._content["containers"])
            return self._is_own_database(entity.database) and self._resolved(entity.path[-1]) in containers
        level: Any = self._content
        for step in entity.path:
            found = self._find(step, level)
            if found is None:
                return False
            level = level[found] if isinstance(level, dict) else None
        return True

    def _find(self, name: str, listed: Iterable[str]) -> str | None:
        """Return the spelling under which a name is listed."""
        wanted = self._resolved(name).casefold()
        return next((each for each in listed if self._resolved(each).casefold() == wanted), None)

    def _steps_to_create(self, entity: _Entity | StorageEntity) -> list[str]:
        """The list is empty if the templates create it already."""
        if isinstance(entity, StorageEntity):
            return entity.steps_to_create(self._folder, self._resolved(entity.name))
        if self._has(entity):
            return []
        if entity.database:
            return self._steps_to_create_container(entity)
        section, name, *rest = entity.path
        parent = self._find(name, self._content.get(section, ()))
        if parent is None:
            return [_merge(entity.edit)]
        # An existing topic keeps its own settings, because Azure cannot change its duplicate detection.
        children = rest[0]
        return [_merge({section: {parent: {children: entity.edit[section][name][children]}}})]

    def _steps_to_create_container(self, container: _Entity) -> list[str]:
        edit, steps, name = dict(container.edit), [], container.path[-1]
        if not self._topology.database:
            edit["database"] = container.database
        elif not self._is_own_database(container.database):
            steps.append(f"change the binding's database to {self._topology.database!r}")
        if name in self._content["containers"]:
            return steps
        if name == self._topology.lease_container:
            # That name is reserved for the leases of the outbox, which this app does not have.
            edit["leaseContainer"] = f"outbox-{name}"
        return [*steps, _merge(edit) + container.note]

    def _is_own_database(self, name: str) -> bool:
        return self._resolved(name) == self._resolved(self._topology.database)

    def _resolved(self, name: str) -> str:
        with suppress(SettingsError):
            return resolve(name, self._values)
        return name


def _names_a_resource(suffixes: set[str]) -> bool:
    """Whether a connection's settings include a connection string or an address."""
    return any(each.casefold() in suffixes for each in ("", *_ADDRESS_SUFFIXES))


def _identity_advice(connection: str, suffixes: set[str], roles: str) -> str | None:
    """Without a client id, the host signs in as the system-assigned identity, which the templates do not create."""
    if any(each.casefold() in suffixes for each in ("", *_IDENTITY_SUFFIXES)):
        return None
    variable = f"{azd_variable_name(connection)}_CLIENT_ID"
    entries = {
        f"{connection}__credential": {"default": "managedidentity"},
        f"{connection}__clientId": {"variable": variable},
    }
    steps = [
        _merge({"deployment": {"appSettings": entries}}),
        f"set the azd variable {variable} to the function app's AZURE_CLIENT_ID",
        f"give that identity {roles} on the resource",
    ]
    return f"The connection {connection!r} does not name the app's user-assigned identity. {_instruction(steps)}"


def _merge(edit: Mapping[str, Any]) -> str:
    return f"merge `{json.dumps(edit)}` into topology.json"


def _instruction(steps: list[str], purpose: str = "") -> str:
    is_one_command = len(steps) == 1 and "`az " in steps[0]
    ending = "." if is_one_command else ", and run `topology` and `azd provision`."
    text = f"{purpose}{', '.join(steps)}{ending}"
    return text[0].upper() + text[1:]
