"""Reads the connections in a settings file, and describes them without their secrets."""

import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from shared.app import Connections, Service, SettingsError
from shared.app.settings.connections import (
    CosmosSettings,
    EventHubsSettings,
    ServiceBusSettings,
    StorageSettings,
    read_all,
)
from shared.operations.environment.settings_file import read_settings
from shared.operations.errors import InvalidRequest
from shared.parking.storage_account import KeyedAccount, KeylessAccount, StorageAccount, connect
from shared.relay.namespace import KeyedNamespace, KeylessNamespace, Namespace
from shared.stores.cosmos_account import Account

TITLES = {
    Service.COSMOS: "Cosmos DB",
    Service.STORAGE: "Table storage",
    Service.SERVICE_BUS: "Service Bus",
    Service.EVENT_HUBS: "Event Hubs",
}
_KINDS = (CosmosSettings, StorageSettings, ServiceBusSettings, EventHubsSettings)
_SECRET = re.compile(r"(?i)(?:AccountKey|SharedAccessKey|SharedAccessSignature)=([^;]+)")


@dataclass(frozen=True, slots=True)
class Connection:
    access: Account | StorageAccount | Namespace
    host: str
    secrets: list[str] = field(repr=False)

    def __str__(self) -> str:
        return f"{self.host}, with {'a key' if self.secrets else 'a Microsoft Entra identity'}"


def read_connections(path: Path) -> dict[Service, Connection]:
    """Return the services that the file has settings for, without connecting. Raises `InvalidRequest`."""
    values = read_settings(path)
    named = {name.partition("__")[0].casefold() for name, value in values.items() if value.strip()}
    kinds = [kind for kind in _KINDS if Connections()[kind.service].casefold() in named]
    if not kinds:
        names = ", ".join(Connections()[service] for service in TITLES)
        raise InvalidRequest(f"{path} has no connection. Add at least one of these to its Values: {names}.")
    try:
        found = read_all(*(partial(_connection, kind, values) for kind in kinds))
    except SettingsError as error:
        raise InvalidRequest(f"Correct these settings in {path}. {error}") from None
    return {kind.service: connection for kind, connection in zip(kinds, found, strict=True)}


def _connection(kind: Any, values: Mapping[str, str]) -> Connection:
    settings, name = kind.read(values), Connections()[kind.service]
    text = settings.connection_string.get_secret_value() if settings.connection_string else ""
    access: Account | StorageAccount | Namespace
    if kind is CosmosSettings:
        access = Account.from_connection_string(text) if text else Account(settings.endpoint, None, settings.client_id)
        url = access.endpoint
    elif kind is StorageSettings:
        settings.accepted_by(lambda each: connect(KeyedAccount(each)), name)
        keyless = (settings.account_name, settings.client_id, settings.blob_service_uri, settings.table_service_uri)
        access = KeyedAccount(text) if text else KeylessAccount(*keyless)
        url = connect(access).table.url
    elif re.search(r"(?i)(^|;)EntityPath=", text):
        raise SettingsError(f"{name}: Expected the connection string of a namespace, without EntityPath.")
    else:
        access = KeyedNamespace(text) if text else KeylessNamespace(settings.host, settings.client_id)
        url = re.search(r"(?i)(?:^|;)Endpoint=([^;]+)", text)[1] if text else f"sb://{settings.host}"
    return Connection(access, urlsplit(url).netloc, _SECRET.findall(text) or ([text] if text else []))
