"""Reads and validates connection settings. Their names follow Azure Functions (Microsoft Learn, "Connections")."""

import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from enum import StrEnum
from typing import Annotated, Any, ClassVar, Literal, Self
from urllib.parse import urlsplit

from pydantic import AfterValidator, BaseModel, BeforeValidator, ConfigDict, Field, SecretStr, ValidationError
from pydantic.alias_generators import to_camel
from pydantic_core import PydanticCustomError

from ...host_rules.app_settings import connection_settings
from ..errors import SettingsError
from .azurite import derived_endpoints, missing_endpoints
from .connection_strings import is_base64, is_clean, is_url, parts_of


class Service(StrEnum):
    """An Azure service that an app can use."""

    COSMOS = "cosmos"
    STORAGE = "storage"
    SERVICE_BUS = "service_bus"
    EVENT_HUBS = "event_hubs"


@dataclass(frozen=True, slots=True, kw_only=True)
class Connections:
    """The name of each service's connection.

    As in an Azure Functions binding, a connection name is either the name of an app setting that holds a connection
    string, or the prefix of the settings of an identity-based connection.
    """

    cosmos: str = "CosmosConnection"
    """The Cosmos DB account that holds the containers."""
    storage: str = "AzureWebJobsStorage"
    """The storage account that holds tables and parked messages."""
    service_bus: str = "ServiceBusConnection"
    """The Service Bus namespace."""
    event_hubs: str = "EventHubConnection"
    """The Event Hubs namespace."""

    def __getitem__(self, service: Service) -> str:
        return str(getattr(self, service))


def is_secret_reference(value: str) -> bool:
    """Whether a setting still holds the reference that azd or App Service should have replaced with its value."""
    return value.lstrip().casefold().startswith(("akvs://", "@microsoft.keyvault(", "@microsoft.appconfiguration("))


def refuse_reference(name: str, value: str) -> None:
    """Raise `SettingsError` for an unresolved reference. Its text is not secret, so it must never serve as a key."""
    if is_secret_reference(value):
        raise SettingsError(
            f"{name}: Expected a value, but the setting holds an unresolved Key Vault or App Configuration reference. "
            "In Azure, check that the secret exists and that the app's identity may read it. Elsewhere, set the value."
        )


def read_all(*readers: Callable[[], Any]) -> list[Any]:
    """Call each function and return the results. Any `SettingsError`s that they raise are combined into one."""
    results, faults = [], []
    for read in readers:
        try:
            results.append(read())
        except SettingsError as error:
            faults.append(str(error))
    if faults:
        raise SettingsError(" ".join(faults))
    return results


def _expect(valid: object, expected: str) -> None:
    if not valid:
        raise PydanticCustomError("setting", "Expected {expected}", {"expected": expected})


def _is_origin(url: str) -> bool:
    return is_url(url) and urlsplit(url).path in {"", "/"}


def _parts(secret: SecretStr) -> Mapping[str, str]:
    return parts_of(secret.get_secret_value())


def _cosmos_endpoint(text: str) -> str:
    _expect(_is_origin(text), "a URL like https://<account>.documents.azure.com:443/")
    return text


def _cosmos_string(secret: SecretStr) -> SecretStr:
    parts = parts_of(secret.get_secret_value(), keep_case=True)
    valid = parts.keys() == {"AccountEndpoint", "AccountKey"} and is_base64(parts["AccountKey"])
    _expect(valid, "AccountEndpoint=<URL>;AccountKey=<key in base64>;")
    _cosmos_endpoint(parts["AccountEndpoint"])
    return secret


def _table_uri_beside(blob_uri: str) -> str | None:
    """Return the same account's table endpoint, unless the host name is custom, as an emulator's is."""
    table_uri, count = re.subn(r"^(\w+://[^/]+?)\.blob\.", r"\1.table.", blob_uri, flags=re.IGNORECASE)
    return table_uri if count else None


def _storage_string(secret: SecretStr) -> SecretStr:
    parts = _parts(secret)
    if parts.get("usedevelopmentstorage", "").casefold() == "true":
        _expect(
            "developmentstorageproxyuri" not in parts,
            "Azurite's long form, with AccountName, AccountKey, BlobEndpoint, QueueEndpoint and TableEndpoint in place "
            "of DevelopmentStorageProxyUri, which the Azure SDK for Python does not support",
        )
        if len(parts) == 1:
            return SecretStr("UseDevelopmentStorage=true")  # the only spelling that all of the SDKs take
    with_key = parts.get("accountname") and is_base64(parts.get("accountkey", ""))
    with_signature = "sharedaccesssignature" in parts and "accountkey" not in parts
    _expect(
        with_key or with_signature,
        "AccountName=<name>;AccountKey=<key in base64>; or BlobEndpoint=<URL>;SharedAccessSignature=<signature>",
    )
    scheme, suffix = parts.get("defaultendpointsprotocol", "https"), parts.get("endpointsuffix", "core.windows.net")
    endpoints = [value for name, value in parts.items() if name.endswith("endpoint")]
    endpoints.append(f"{scheme}://{parts.get('accountname', 'emulator')}.blob.{suffix}")
    _expect(all(map(is_url, endpoints)), "endpoints that are URLs without user and query")
    if "blobendpoint" not in parts:
        _expect("accountname" in parts and "blobsecondaryendpoint" not in parts, "BlobEndpoint=<URL>")
    if with_signature and not parts.keys() & {"accountname", "tableendpoint"}:
        table_uri = _table_uri_beside(parts.get("blobendpoint", ""))
        _expect(table_uri, "TableEndpoint=<URL> beside the shared access signature")
        return SecretStr(f"TableEndpoint={table_uri};{secret.get_secret_value()}")
    derived = "".join(f"{service}Endpoint={url};" for service, url in derived_endpoints(parts).items())
    return SecretStr(derived + secret.get_secret_value())


def _service_uri(text: str) -> str:
    _expect(is_url(text), "a URL like https://<account>.<service>.core.windows.net")
    return text


def _namespace_string(secret: SecretStr) -> SecretStr:
    # A SAS token starts with "SharedAccessSignature ". Remove that prefix, because `_parts` rejects white space.
    parts = _parts(SecretStr(secret.get_secret_value().replace("=SharedAccessSignature ", "=")))
    scheme, _, host = parts.get("endpoint", "").partition("://")
    credentials = {name.removeprefix("sharedaccess") for name in parts if name.startswith("sharedaccess")}
    valid = scheme == "sb" and _is_origin(f"https://{host}") and credentials in ({"keyname", "key"}, {"signature"})
    _expect(valid, "Endpoint=sb://<host>/;SharedAccessKeyName=<name>;SharedAccessKey=<key>")
    return secret


def _namespace_host(text: str) -> str:
    valid = "." in text and "/" not in text and is_url(f"https://{text}")
    _expect(valid, "a host name like <namespace>.servicebus.windows.net")
    return text


def _client_id(text: str) -> str:
    _expect(is_clean(text), "a client id without white space")
    return text


type ConnectionString = Annotated[SecretStr, AfterValidator(_cosmos_string)]
type Endpoint = Annotated[str, AfterValidator(_cosmos_endpoint)]
type StorageConnectionString = Annotated[SecretStr, AfterValidator(_storage_string)]
type StorageAccountName = Annotated[str, Field(pattern=r"^[a-z0-9]{3,24}$")]


def _setting_names(connection: str) -> ConfigDict:
    suffixes = {"connection_string": "", "endpoint": "__accountEndpoint", "host": "__fullyQualifiedNamespace"}
    return ConfigDict(
        alias_generator=lambda field: connection + suffixes.get(field, f"__{to_camel(field)}"), defer_build=False
    )


class ConnectionSettings(BaseModel):
    """The settings of one connection: either a connection string, or an endpoint for an identity-based connection."""

    # A base class validates nothing, so building its validator would only slow the app's start.
    model_config = ConfigDict(frozen=True, defer_build=True)
    service: ClassVar[Service]
    keyless: ClassVar[tuple[tuple[str, ...], ...]]
    """The groups of setting suffixes that configure an identity-based connection, such as `__accountEndpoint`. Without
    a connection string, every setting of at least one group is required."""
    address: ClassVar[str]
    """The words that error messages use for the endpoint of an identity-based connection, for example "a URL"."""

    connection_string: SecretStr | None = None
    credential: Annotated[Literal["managedidentity"], BeforeValidator(str.lower)] | None = None
    client_id: Annotated[str, AfterValidator(_client_id)] | None = None
    """The client id of a user-assigned managed identity. Without it, the default Azure credential is used."""

    @classmethod
    def read(cls, environment: Mapping[str, str], connection: str | None = None) -> Self:
        """Read a connection's settings. Raises one `SettingsError` that lists every problem.

        Setting names are case-insensitive, as they are in the Functions host.
        """
        default = Connections()[cls.service]
        name = connection or default
        present = connection_settings({key: value for key, value in environment.items() if value.strip()}, name)
        suffixes = [str(field.alias).removeprefix(default) for field in cls.model_fields.values()]
        given = {suffix: value for suffix in suffixes if (value := present.get(suffix.casefold()))}
        given = cls._in_effect(given)
        for suffix, value in given.items():
            refuse_reference(name + suffix, value)
        faults = cls._contradictions(name, given)
        try:
            settings = cls.model_validate({default + suffix: value for suffix, value in given.items()})
        except ValidationError as error:
            faults += [f"{name}{str(each['loc'][0]).removeprefix(default)}: {each['msg']}." for each in error.errors()]
        if faults:
            raise SettingsError(" ".join(faults))
        return settings

    def accepted_by(self, sdk: Callable[[str], object], connection: str) -> Self:
        """Check the connection string with the SDK's parser and return `self`. Raises `SettingsError` if invalid."""
        try:
            if self.connection_string:
                sdk(self.connection_string.get_secret_value())
        except ValueError:
            raise SettingsError(f"{connection}: Expected a connection string that the Azure SDK takes.") from None
        return self

    @classmethod
    def _in_effect(cls, given: dict[str, str]) -> dict[str, str]:
        """Return the values to use, by suffix."""
        return given

    @classmethod
    def _contradictions(cls, name: str, given: Mapping[str, str]) -> list[str]:
        keyless = [suffixes for suffixes in cls.keyless if set(suffixes) <= given.keys()]
        faults = []
        if "" not in given and not keyless:
            places = ", or ".join(" and ".join(name + suffix for suffix in suffixes) for suffixes in cls.keyless)
            faults.append(f"{name}: Expected a connection string, or {cls.address} in {places}.")
        if "" in given and keyless:
            faults.append(f"{name}, {name}{keyless[0][0]}: Expected one of them, not both.")
        is_incomplete = "__clientId" in given and "__credential" not in given
        if is_incomplete and cls.service is not Service.STORAGE:  # The host takes that for its storage account.
            faults.append(f"{name}__credential: Expected managedidentity beside {name}__clientId.")
        return faults


class CosmosSettings(ConnectionSettings):
    """The connection to Cosmos DB."""

    model_config = _setting_names(Connections().cosmos)
    service = Service.COSMOS
    keyless = (("__accountEndpoint",),)
    address = "a URL"

    connection_string: ConnectionString | None = None
    endpoint: Endpoint | None = None


class StorageSettings(ConnectionSettings):
    """The connection to the storage account that holds the app's tables and its failed (parked) events.

    An existing app has this connection already, so its forms and their precedence are those of the Functions host.
    """

    model_config = _setting_names(Connections().storage)
    service = Service.STORAGE
    keyless = (("__accountName",), ("__blobServiceUri", "__tableServiceUri"))
    address = "an account's name"

    connection_string: StorageConnectionString | None = None
    account_name: StorageAccountName | None = None
    blob_service_uri: Annotated[str, AfterValidator(_service_uri)] | None = None
    table_service_uri: Annotated[str, AfterValidator(_service_uri)] | None = None
    credential: Annotated[Literal["managedidentity", "workloadidentity"], BeforeValidator(str.lower)] | None = None  # type: ignore[assignment]
    managed_identity_resource_id: str | None = None
    tenant_id: str | None = None
    token_file_path: str | None = None
    client_secret: SecretStr | None = None

    def require_endpoints(self, connection: str, *services: str) -> None:
        """Raise `SettingsError` if a string for Azurite would lead to Azure for one of `services`, such as `Table`."""
        parts = _parts(self.connection_string) if self.connection_string else {}
        expected = [f"{service}Endpoint=<URL>" for service in missing_endpoints(parts) if service in services]
        if expected:
            raise SettingsError(
                f"{connection}: Expected {' and '.join(expected)} in a connection string for Azurite. "
                "Otherwise its requests would go to Azure."
            )

    @classmethod
    def _in_effect(cls, given: dict[str, str]) -> dict[str, str]:
        if "" in given:
            return {"": given[""]}
        if "__credential" in given:
            given.pop("__clientSecret", None)
        table_uri = _table_uri_beside(given.get("__blobServiceUri", ""))
        if table_uri and "__accountName" not in given:
            return {"__tableServiceUri": table_uri, **given}
        return given


class NamespaceSettings(ConnectionSettings):
    """The connection to a Service Bus or Event Hubs namespace."""

    keyless = (("__fullyQualifiedNamespace",),)
    address = "a namespace's host name"

    connection_string: Annotated[SecretStr, AfterValidator(_namespace_string)] | None = None
    host: Annotated[str, AfterValidator(_namespace_host)] | None = None


class ServiceBusSettings(NamespaceSettings):
    """The connection for queues and topics."""

    model_config = _setting_names(Connections().service_bus)
    service = Service.SERVICE_BUS


class EventHubsSettings(NamespaceSettings):
    """The connection for event hubs."""

    model_config = _setting_names(Connections().event_hubs)
    service = Service.EVENT_HUBS
