"""Tests the validation of connection settings. An error must list every problem and never contain a secret."""

from unittest.mock import ANY, Mock

import azure.identity.aio
import pytest
from hypothesis import given
from hypothesis import strategies as st

from shared.app import IdempotentApp, Runtime, SettingsError
from shared.app.settings.connections import CosmosSettings, EventHubsSettings, ServiceBusSettings, StorageSettings
from shared.idempotency import TransientFailure
from shared.parking.storage_account import KeyedAccount, connect, connect_table

KEY = "c2VjcmV0LWtleQ=="
CONNECTION = f"AccountEndpoint=http://127.0.0.1:8081/;AccountKey={KEY};"
NAMESPACE = f"Endpoint=sb://shop.example/;SharedAccessKeyName=app;SharedAccessKey={KEY}"
URL = "https://shop.documents.azure.com:443/"
WITH_ENDPOINTS = (
    f"AccountName=shop;AccountKey={KEY};TableEndpoint=http://127.0.0.1:1/shop;BlobEndpoint=http://127.0.0.1:1/shop"
)
STORAGE = f"DefaultEndpointsProtocol=https;AccountName=shop;AccountKey={KEY};EndpointSuffix=core.windows.net"
BLOB, TABLE = "https://shop.blob.core.windows.net", "https://shop.table.core.windows.net"


def named(**values: str) -> dict[str, str]:
    return {f"AzureWebJobsStorage__{suffix}": value for suffix, value in values.items()}


def clients(connection_string: str) -> object:
    """Build the storage clients, so that the Azure SDK also parses the connection string."""
    return connect(KeyedAccount(connection_string))


cosmos = CosmosSettings.read


def storage(environment: dict[str, str]) -> StorageSettings:
    """Check the settings as the app does, without the Blob SDK."""
    settings = StorageSettings.read(environment)
    return settings.accepted_by(lambda text: connect_table(KeyedAccount(text)), "AzureWebJobsStorage")


def check_all(environment: dict[str, str]) -> None:
    """Validate the settings of an app that uses every service."""
    app = IdempotentApp(database="d")

    @app.on_event_hub(
        "hub", container=app.container("c", partition_key="/p"), partition="p", publishes=[app.topic("t")]
    )
    async def handle(message: dict, work: object) -> None: ...

    Runtime(app, environment).clients.check_settings()


def test_a_connection_string_is_enough() -> None:
    """Unrelated environment variables are ignored."""
    settings = cosmos({"CosmosConnection": CONNECTION, "PATH": "/bin", "OtherConnection": "x"})
    assert settings.connection_string is not None
    assert settings.connection_string.get_secret_value() == CONNECTION


def test_an_endpoint_without_a_key_is_enough() -> None:
    """Without an account key, the app authenticates with its Microsoft Entra identity."""
    settings = cosmos({"CosmosConnection__accountEndpoint": URL})
    assert (settings.endpoint, settings.connection_string, settings.client_id) == (URL, None, None)


def test_a_user_assigned_identity_is_named_by_its_client_id() -> None:
    """The setting names are those of identity-based connections in Azure Functions."""
    settings = cosmos(
        {
            "CosmosConnection__accountEndpoint": URL,
            "CosmosConnection__credential": "managedidentity",
            "CosmosConnection__clientId": "11111111-2222-3333-4444-555555555555",
        }
    )
    assert settings.client_id == "11111111-2222-3333-4444-555555555555"


def test_one_error_lists_the_invalid_settings_of_every_service() -> None:
    with pytest.raises(SettingsError) as fault:
        check_all(
            {
                "CosmosConnection": "AccountKey=secret",
                "CosmosConnection__accountEndpoint": "shop.documents.azure.com",
                "CosmosConnection__clientId": "id",
                "AzureWebJobsStorage": "AccountKey=secret",
                "ServiceBusConnection": "Endpoint=http://shop/;SharedAccessKeyName=app;SharedAccessKey=secret",
                "EventHubConnection__fullyQualifiedNamespace": "https://shop",
            }
        )
    error_text = str(fault.value)
    assert "CosmosConnection, CosmosConnection__accountEndpoint: Expected one of them, not both." in error_text
    assert "CosmosConnection: Expected AccountEndpoint=<URL>;AccountKey=<key in base64>;." in error_text
    assert "CosmosConnection__accountEndpoint: Expected a URL" in error_text
    assert "CosmosConnection__credential: Expected managedidentity" in error_text
    assert "AzureWebJobsStorage: Expected AccountName=<name>;AccountKey=<key in base64>; or Blob" in error_text
    assert "ServiceBusConnection: Expected Endpoint=sb://<host>/;" in error_text
    assert "EventHubConnection__fullyQualifiedNamespace: " in error_text
    assert "secret" not in error_text


@pytest.mark.parametrize("environment", [{}, {"CosmosConnection": " "}])
def test_a_missing_or_blank_connection_is_named_in_the_error(environment: dict[str, str]) -> None:
    with pytest.raises(SettingsError, match="CosmosConnection: Expected a connection string"):
        cosmos(environment)


@pytest.mark.parametrize(
    "connection",
    [
        "hunter2",
        "AccountEndpoint=hunter2;AccountKey=c2VjcmV0;",
        "AccountEndpoint=http://[hunter2;AccountKey=c2VjcmV0;",
        "AccountEndpoint=https://shop/;AccountKey=hunter2!;",
        "AccountEndpoint=https://shop/;SharedAccessKey=hunter2;",
    ],
)
def test_neither_the_error_nor_its_chained_exceptions_contain_the_secret(connection: str) -> None:
    with pytest.raises(SettingsError) as fault:
        cosmos({"CosmosConnection": connection})
    assert "hunter2" not in str(fault.value)
    assert fault.value.__cause__ is None
    assert fault.value.__suppress_context__ or fault.value.__context__ is None


def test_the_repr_of_settings_hides_the_key() -> None:
    assert KEY not in repr(cosmos({"CosmosConnection": CONNECTION}))


@pytest.mark.parametrize("text", [STORAGE, STORAGE + ";", WITH_ENDPOINTS, "UseDevelopmentStorage=true"])
def test_storage_accepts_an_account_or_emulator_connection_string(text: str) -> None:
    settings = storage({"AzureWebJobsStorage": text})
    assert settings.connection_string is not None
    assert settings.connection_string.get_secret_value() == text


def test_storage_accepts_an_account_name_with_a_managed_identity() -> None:
    settings = storage(
        {
            "AzureWebJobsStorage__accountName": "shop",
            "AzureWebJobsStorage__credential": "managedidentity",
            "AzureWebJobsStorage__clientId": "11111111-2222-3333-4444-555555555555",
        }
    )
    assert (settings.connection_string, settings.account_name) == (None, "shop")
    assert settings.client_id == "11111111-2222-3333-4444-555555555555"


@pytest.mark.parametrize(
    ("environment", "error_text"),
    [
        ({}, "AzureWebJobsStorage: Expected a connection string, or an account's name in"),
        (named(blobServiceUri="https://hunter2.example/a.blob.b"), "AzureWebJobsStorage__tableServiceUri"),
        (named(blobServiceUri=f"{BLOB}?sig=hunter2"), "AzureWebJobsStorage__blobServiceUri: Expected a URL"),
        (named(blobServiceUri="hunter2.blob.example"), "AzureWebJobsStorage__blobServiceUri: Expected a URL"),
        ({"AzureWebJobsStorage": "BlobEndpoint=https://a.example;SharedAccessSignature=sig=hunter2"}, "TableEndpoint"),
        ({"AzureWebJobsStorage": "TableEndpoint=https://a.example;SharedAccessSignature=sig=hunter2"}, "BlobEndpoint"),
        ({"AzureWebJobsStorage": f"{STORAGE};BlobSecondaryEndpoint=https://a.example"}, "BlobEndpoint"),
        ({"AzureWebJobsStorage": "hunter2"}, "AzureWebJobsStorage: Expected AccountName=<name>"),
        ({"AzureWebJobsStorage": "AccountName=shop;AccountKey=hunter2!"}, "AccountKey=<key in base64>"),
        ({"AzureWebJobsStorage__accountName": "hunter2.blob.core.windows.net"}, "AzureWebJobsStorage__accountName: "),
        (named(accountName="shop", credential="hunter2"), "AzureWebJobsStorage__credential: "),
        (
            {"AzureWebJobsStorage": "UseDevelopmentStorage=true;DevelopmentStorageProxyUri=http://hunter2"},
            "TableEndpoint in place of DevelopmentStorageProxyUri",
        ),
    ],
)
def test_a_storage_error_names_the_setting_and_expected_format_but_not_the_value(
    environment: dict[str, str], error_text: str
) -> None:
    with pytest.raises(SettingsError) as fault:
        storage(environment)
    assert error_text in str(fault.value)
    assert "hunter2" not in str(fault.value)


INVALID_HOSTS = [
    "shop..documents.azure.com",
    ".documents.azure.com",
    "shop.documents.azure.com.",
    "-shop.documents.azure.com",
    "shop_1!.documents.azure.com",
    f"{'x' * 64}.documents.azure.com",
    ".".join(["x" * 60] * 5),
    "hunter2:pw@shop.documents.azure.com",
    "shop.documents.azure.com:0",
    "shop.documents.azure.com:65536",
    "shop.documents.azure.com:443x",
    "sh op.documents.azure.com",
    "shop.documents.azure.com\n",
    "shop.documents.azure.com\t",
    "[::1",
    "[hunter2]",
    "",
    "shop.documents.azure.com?key=hunter2",
    "shop.documents.azure.com#hunter2",
    "\u00ad.documents.azure.com",
    "shop\\documents.azure.com",
]


@pytest.mark.parametrize("host", INVALID_HOSTS)
def test_an_invalid_host_is_rejected_with_the_name_of_its_setting(host: str) -> None:
    """Without this check, the first message would fail with an error that does not name the setting."""
    for read, name, value in (
        (cosmos, "CosmosConnection", f"AccountEndpoint=https://{host}/;AccountKey={KEY};"),
        (cosmos, "CosmosConnection__accountEndpoint", f"https://{host}/"),
        (storage, "AzureWebJobsStorage", f"{WITH_ENDPOINTS};QueueEndpoint=https://{host}/shop"),
        (storage, "AzureWebJobsStorage", f"AccountName=shop;AccountKey={KEY};EndpointSuffix={host}"),
        (ServiceBusSettings.read, "ServiceBusConnection", NAMESPACE.replace("shop.example", host)),
        (EventHubsSettings.read, "EventHubConnection", NAMESPACE.replace("shop.example", host)),
        (ServiceBusSettings.read, "ServiceBusConnection__fullyQualifiedNamespace", host or "."),
    ):
        with pytest.raises(SettingsError, match=rf"\A{name}: Expected") as fault:
            read({name: value})
        assert "hunter2" not in str(fault.value)


@pytest.mark.parametrize(
    "endpoint",
    [
        URL,
        "http://127.0.0.1:8081/",
        "https://[::1]:8081",
        "https://sh-op.documents.azure.cn",
        "https://büro.example.org/",
    ],
)
def test_a_host_name_or_ip_address_with_an_optional_port_is_accepted(endpoint: str) -> None:
    assert cosmos({"CosmosConnection__accountEndpoint": endpoint}).endpoint == endpoint


@pytest.mark.parametrize("endpoint", [URL + "dbs", URL + "/", "ftp://shop.documents.azure.com/", "shop", "https:shop"])
def test_a_cosmos_endpoint_must_be_an_http_url_without_a_path(endpoint: str) -> None:
    with pytest.raises(SettingsError, match="Expected a URL"):
        cosmos({"CosmosConnection__accountEndpoint": endpoint})


SHORT_FORMS = ["UseDevelopmentStorage=false", "UseDevelopmentStorage=true;;a=b", "UseDevelopmentStorage=1"]
"""Invalid variants of the emulator's short connection string."""


def corrupted(connection: str) -> list[str]:
    """Return variants of a connection string with typical copy-and-paste and scripting errors."""
    first = connection.split(";")[0]
    return [
        connection + ";\n",
        connection + "\n",
        " " + connection,
        connection + "; ",
        connection.replace(";", "; "),
        connection.replace(";", ";\n"),
        connection.replace(";", ";;"),
        connection.replace("=", " = "),
        f"{connection};{first}",
        f"{connection};{first.lower()}",
        connection + ";=x",
        connection + ";Name",
        connection + ";Name=",
        f'"{connection}"',
        connection + "\x00",
        connection.replace(KEY, KEY[:5] + " " + KEY[5:]),
        connection.replace(KEY, "hunter2!"),
        connection.replace(KEY, ""),
    ]


@pytest.mark.parametrize("text", [*corrupted(STORAGE), *corrupted(WITH_ENDPOINTS), *SHORT_FORMS])
def test_a_corrupted_storage_connection_string_is_rejected_when_it_is_read(text: str) -> None:
    """If the string were accepted, the health check would pass and the first write to storage would fail."""
    with pytest.raises(SettingsError, match="AzureWebJobsStorage: Expected") as fault:
        storage({"AzureWebJobsStorage": text})
    assert "hunter2" not in str(fault.value)


@pytest.mark.parametrize("text", [*corrupted(CONNECTION[:-1]), CONNECTION + "DisableServerCertificateValidation=True"])
def test_a_cosmos_connection_string_must_have_exactly_an_endpoint_and_a_key(text: str) -> None:
    with pytest.raises(SettingsError, match="CosmosConnection: Expected") as fault:
        cosmos({"CosmosConnection": text})
    assert "hunter2" not in str(fault.value)


def test_a_connection_string_that_only_the_sdk_rejects_is_a_settings_error() -> None:
    def rejecting_sdk(connection_string: str) -> object:
        raise ValueError(connection_string)

    with pytest.raises(SettingsError, match="Expected a connection string that the Azure SDK takes"):
        storage({"AzureWebJobsStorage": STORAGE}).accepted_by(rejecting_sdk, "AzureWebJobsStorage")


@given(st.sampled_from([STORAGE, WITH_ENDPOINTS]), st.integers(0, 200), st.text(max_size=3), st.integers(0, 3))
def test_every_accepted_storage_connection_string_also_works_in_the_sdk(
    connection: str, at: int, inserted: str, dropped: int
) -> None:
    """A randomly edited string either raises `SettingsError` or gives working clients. Nothing else is raised."""
    text = connection[:at] + inserted + connection[at + dropped :]
    try:
        settings = storage({"AzureWebJobsStorage": text})
    except SettingsError:
        return
    assert settings.connection_string is not None
    assert clients(settings.connection_string.get_secret_value())


@pytest.mark.parametrize(
    "text",
    [
        NAMESPACE,
        NAMESPACE.lower(),
        f"{NAMESPACE};EntityPath=orders",
        f"{NAMESPACE};UseDevelopmentEmulator=true;",
        "Endpoint=sb://shop.example/;SharedAccessSignature=SharedAccessSignature sr=a&sig=b&se=1&skn=app",
    ],
)
def test_a_namespace_accepts_the_forms_that_azure_issues(text: str) -> None:
    assert ServiceBusSettings.read({"Bus": text}, "Bus").connection_string.get_secret_value() == text


@pytest.mark.parametrize("text", [text for text in corrupted(NAMESPACE) if "hunter2!" not in text])
def test_a_damaged_namespace_string_is_reported_under_its_own_name(text: str) -> None:
    """The connection string with a corrupted access key is not tested, because keys are not validated.

    A key cannot be checked for valid base64, because the Service Bus emulator's key is not base64.
    """
    with pytest.raises(SettingsError, match=r"\ABus: Expected Endpoint"):
        ServiceBusSettings.read({"Bus": text}, "Bus")


def test_names_ignore_case() -> None:
    """On Windows, Python converts the names of environment variables to upper case."""
    settings = cosmos({"COSMOSCONNECTION__ACCOUNTENDPOINT": URL, "COSMOSCONNECTION__CREDENTIAL": "ManagedIdentity"})
    assert (settings.endpoint, settings.credential) == (URL, "managedidentity")


@pytest.mark.parametrize(
    ("environment", "blob", "table"),
    [
        (named(blobServiceUri=BLOB, tableServiceUri="https://own.example"), BLOB, "https://own.example"),
        (named(blobServiceUri=f"{BLOB}/", queueServiceUri="https://shop.queue.core.windows.net"), BLOB, TABLE),
        (named(blobServiceUri="https://a.z1.blob.example"), "https://a.z1.blob.example", "https://a.z1.table.example"),
        (named(blobServiceUri="https://other.blob.example", accountName="shop"), "https://other.blob.example", TABLE),
        (named(accountName="other", credential="unused") | {"AzureWebJobsStorage": STORAGE}, BLOB, TABLE),
        ({"AzureWebJobsStorage": f"BlobEndpoint={BLOB}/;SharedAccessSignature=sv=1&sig=a"}, BLOB, TABLE),
        ({"AzureWebJobsStorage": "AccountName=shop;SharedAccessSignature=sv=1&sig=a"}, BLOB, TABLE),
    ],
)
async def test_storage_endpoints_are_those_of_the_host(environment: dict[str, str], blob: str, table: str) -> None:
    opened = Runtime(IdempotentApp(), environment).clients.storage()
    assert opened.table.url == table
    assert opened.container.url.partition("?")[0] == f"{blob}/parked-events"
    await opened.close()


@pytest.mark.parametrize(
    ("identity", "kind", "arguments"),
    [
        (named(), "DefaultAzure", []),
        (named(credential="managedidentity"), "DefaultAzure", []),
        (named(credential="managedidentity", clientId="c"), "ManagedIdentity", [("client_id", "c")]),
        (named(clientId="c"), "DefaultAzure", [("managed_identity_client_id", "c")]),
        (named(managedIdentityResourceId="/r"), "ManagedIdentity", [("identity_config", {"mi_res_id": "/r"})]),
        (named(tenantId="t", clientId="c", clientSecret="s"), "ClientSecret", ["t", "c", "s"]),
        (
            named(credential="managedidentity", clientId="c", managedIdentityResourceId="/r", clientSecret="akvs://x"),
            "ManagedIdentity",
            [("client_id", "c")],
        ),
        (
            named(credential="WorkloadIdentity", tenantId="t", clientId="c", tokenFilePath="/f"),
            "WorkloadIdentity",
            [("tenant_id", "t"), ("client_id", "c"), ("token_file_path", "/f")],
        ),
    ],
)
async def test_the_storage_credential_is_that_of_the_host(identity, kind, arguments, monkeypatch) -> None:
    """The SDK's credential is created, but never asked for a token."""
    real = getattr(azure.identity.aio, f"{kind}Credential")
    create = Mock(wraps=real)
    monkeypatch.setattr(f"shared.app.wiring.storage_credential.{kind}Credential", create)
    opened = Runtime(IdempotentApp(), named(blobServiceUri=BLOB) | identity).clients.storage()
    assert isinstance(opened.table.credential, real)
    common = [("session", ANY), ("connection_timeout", 15), ("read_timeout", 15)]
    assert [*create.call_args.args, *create.call_args.kwargs.items()] == [*arguments, *common]
    await opened.close()


def test_a_workload_identity_without_its_token_file_names_the_connection(monkeypatch) -> None:
    monkeypatch.delenv("AZURE_FEDERATED_TOKEN_FILE", raising=False)
    environment = named(accountName="shop", credential="workloadidentity", tenantId="t", clientId="c")
    with pytest.raises(TransientFailure, match="AzureWebJobsStorage: The credential cannot be created"):
        Runtime(IdempotentApp(), environment).clients.storage()
