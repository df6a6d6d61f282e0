"""Settings: read once, every fault told, no secret told."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from shared.app import IdempotentApp, Runtime, SettingsError
from shared.app.settings import CosmosSettings, EventHubsSettings, ServiceBusSettings, StorageSettings
from shared.parking.storage_account import KeyedAccount, connect

KEY = "c2VjcmV0LWtleQ=="
CONNECTION = f"AccountEndpoint=http://127.0.0.1:8081/;AccountKey={KEY};"
NAMESPACE = f"Endpoint=sb://shop.example/;SharedAccessKeyName=app;SharedAccessKey={KEY}"
URL = "https://shop.documents.azure.com:443/"
PLACES = f"AccountName=shop;AccountKey={KEY};TableEndpoint=http://127.0.0.1:1/shop;BlobEndpoint=http://127.0.0.1:1/shop"
STORAGE = f"DefaultEndpointsProtocol=https;AccountName=shop;AccountKey={KEY};EndpointSuffix=core.windows.net"


def clients(connection_string: str) -> object:
    """What will be used, made by the SDK."""
    return connect(KeyedAccount(connection_string))


cosmos = CosmosSettings.read


def storage(environment: dict[str, str]) -> StorageSettings:
    return StorageSettings.read(environment).accepted_by(clients, "AzureWebJobsStorage")


def check_all(environment: dict[str, str]) -> None:
    """Validate the settings of an app that uses every service."""
    app = IdempotentApp(database="d")

    @app.on_event_hub(
        "hub", container=app.container("c", partition_key="/p"), partition="p", publishes=[app.topic("t")]
    )
    async def handle(message: dict, work: object) -> None: ...

    Runtime(app, environment).clients.check_settings()


def test_a_connection_string_is_enough() -> None:
    """Other settings of the process are none of our business."""
    settings = cosmos({"CosmosConnection": CONNECTION, "PATH": "/bin", "OtherConnection": "x"})
    assert settings.connection_string is not None
    assert settings.connection_string.get_secret_value() == CONNECTION


def test_an_endpoint_without_a_key_is_enough() -> None:
    """Keyless: the app's identity opens the account."""
    settings = cosmos({"CosmosConnection__accountEndpoint": URL})
    assert (settings.endpoint, settings.connection_string, settings.client_id) == (URL, None, None)


def test_a_user_assigned_identity_is_named_by_its_client_id() -> None:
    """As Functions spells identity-based connections."""
    settings = cosmos(
        {
            "CosmosConnection__accountEndpoint": URL,
            "CosmosConnection__credential": "managedidentity",
            "CosmosConnection__clientId": "11111111-2222-3333-4444-555555555555",
        }
    )
    assert settings.client_id == "11111111-2222-3333-4444-555555555555"


def test_all_faults_are_told_at_once() -> None:
    """Those of every service: one deployment is enough to mend them all."""
    with pytest.raises(SettingsError) as fault:
        check_all(
            {
                "CosmosConnection": "AccountKey=secret",
                "CosmosConnection__accountEndpoint": "shop.documents.azure.com",
                "CosmosConnection__clientId": "id",
                "AzureWebJobsStorage": "AccountKey=secret",
                "AzureWebJobsStorage__clientId": "id",
                "ServiceBusConnection": "Endpoint=http://shop/;SharedAccessKeyName=app;SharedAccessKey=secret",
                "EventHubConnection__fullyQualifiedNamespace": "https://shop",
            }
        )
    told = str(fault.value)
    assert "CosmosConnection, CosmosConnection__accountEndpoint: Expected one of them, not both." in told
    assert "CosmosConnection: Expected AccountEndpoint=<URL>;AccountKey=<key in base64>;." in told
    assert "CosmosConnection__accountEndpoint: Expected a URL" in told
    assert "CosmosConnection__credential: Expected managedidentity" in told
    assert "AzureWebJobsStorage: Expected AccountName=<name>;AccountKey=<key in base64>;." in told
    assert "ServiceBusConnection: Expected Endpoint=sb://<host>/;" in told
    assert "EventHubConnection__fullyQualifiedNamespace: " in told
    assert "AzureWebJobsStorage__credential: Expected managedidentity" in told
    assert "secret" not in told


@pytest.mark.parametrize("environment", [{}, {"CosmosConnection": " "}])
def test_what_is_missing_is_named(environment: dict[str, str]) -> None:
    """Empty counts as missing."""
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
def test_no_secret_is_told(connection: str) -> None:
    """Neither in the error nor in the chain behind it, whatever is wrong with the value."""
    with pytest.raises(SettingsError) as fault:
        cosmos({"CosmosConnection": connection})
    assert "hunter2" not in str(fault.value)
    assert fault.value.__cause__ is None
    assert fault.value.__suppress_context__ or fault.value.__context__ is None


def test_settings_do_not_show_the_key() -> None:
    """Not when they are printed either."""
    assert KEY not in repr(cosmos({"CosmosConnection": CONNECTION}))


@pytest.mark.parametrize("text", [STORAGE, STORAGE + ";", PLACES, "UseDevelopmentStorage=true"])
def test_storage_is_reached_with_a_connection_string(text: str) -> None:
    """The account's own, or the emulator's short one."""
    settings = storage({"AzureWebJobsStorage": text})
    assert settings.connection_string is not None
    assert settings.connection_string.get_secret_value() == text


def test_storage_is_reached_without_a_key() -> None:
    """By the account's name and an identity, as Functions spells it."""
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
    ("environment", "told"),
    [
        ({}, "AzureWebJobsStorage: Expected a connection string, or an account's name in"),
        ({"AzureWebJobsStorage": STORAGE, "AzureWebJobsStorage__accountName": "shop"}, "one of them, not both"),
        ({"AzureWebJobsStorage": "hunter2"}, "AzureWebJobsStorage: Expected AccountName=<name>"),
        ({"AzureWebJobsStorage": "AccountName=shop;AccountKey=hunter2!"}, "AccountKey=<key in base64>"),
        ({"AzureWebJobsStorage__accountName": "hunter2.blob.core.windows.net"}, "AzureWebJobsStorage__accountName: "),
        ({"AzureWebJobsStorage__accountName": "shop", "AzureWebJobsStorage__clientId": "hunter2"}, "__credential: "),
    ],
)
def test_what_is_wrong_with_storage_is_told_without_values(environment: dict[str, str], told: str) -> None:
    """Which setting, and what is expected of it."""
    with pytest.raises(SettingsError) as fault:
        storage(environment)
    assert told in str(fault.value)
    assert "hunter2" not in str(fault.value)


NO_HOSTS = [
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


@pytest.mark.parametrize("host", NO_HOSTS)
def test_an_endpoint_that_no_client_can_go_to_is_refused(host: str) -> None:
    """When it is read, and by the setting's name; otherwise it would fail at the first message, in some other way."""
    for read, name, value in (
        (cosmos, "CosmosConnection", f"AccountEndpoint=https://{host}/;AccountKey={KEY};"),
        (cosmos, "CosmosConnection__accountEndpoint", f"https://{host}/"),
        (storage, "AzureWebJobsStorage", f"{PLACES};QueueEndpoint=https://{host}/shop"),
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
def test_an_endpoint_that_a_client_can_go_to_is_taken(endpoint: str) -> None:
    """A name, an address, with a port or without."""
    assert cosmos({"CosmosConnection__accountEndpoint": endpoint}).endpoint == endpoint


@pytest.mark.parametrize("endpoint", [URL + "dbs", URL + "/", "ftp://shop.documents.azure.com/", "shop", "https:shop"])
def test_an_account_has_no_path(endpoint: str) -> None:
    """And is reached over HTTP."""
    with pytest.raises(SettingsError, match="Expected a URL"):
        cosmos({"CosmosConnection__accountEndpoint": endpoint})


SHORT_FORMS = ["usedevelopmentstorage=TRUE", "UseDevelopmentStorage=true;", "UseDevelopmentStorage=1"]
"""The emulator's, as one SDK or the other does not take them."""


def spoilt(connection: str) -> list[str]:
    """A connection string with what creeps in on its way through files, portals and scripts."""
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


@pytest.mark.parametrize("text", [*spoilt(STORAGE), *spoilt(PLACES), *SHORT_FORMS])
def test_what_the_sdk_for_storage_would_refuse_is_refused_when_it_is_read(text: str) -> None:
    """Not when the first event has to be parked, with health saying that all is well."""
    with pytest.raises(SettingsError, match="AzureWebJobsStorage: Expected") as fault:
        storage({"AzureWebJobsStorage": text})
    assert "hunter2" not in str(fault.value)


@pytest.mark.parametrize("text", [*spoilt(CONNECTION[:-1]), CONNECTION + "DisableServerCertificateValidation=True"])
def test_what_is_more_or_less_than_a_connection_to_the_database_is_refused(text: str) -> None:
    """Two parts, once each, and nothing around them."""
    with pytest.raises(SettingsError, match="CosmosConnection: Expected") as fault:
        cosmos({"CosmosConnection": text})
    assert "hunter2" not in str(fault.value)


def test_what_only_the_sdk_refuses_is_refused() -> None:
    def choosy(connection_string: str) -> object:
        raise ValueError(connection_string)

    with pytest.raises(SettingsError, match="Expected a connection string that the Azure SDK takes"):
        storage({"AzureWebJobsStorage": STORAGE}).accepted_by(choosy, "AzureWebJobsStorage")


@given(st.sampled_from([STORAGE, PLACES]), st.integers(0, 200), st.text(max_size=3), st.integers(0, 3))
def test_whatever_is_taken_the_sdk_takes(connection: str, at: int, inserted: str, dropped: int) -> None:
    """Some characters are lost, some come in: either a fault of the setting or clients, and never anything else."""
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


@pytest.mark.parametrize("text", [text for text in spoilt(NAMESPACE) if "hunter2!" not in text])
def test_a_damaged_namespace_string_is_reported_under_its_own_name(text: str) -> None:
    """Any key is accepted: the emulator's is not base64."""
    with pytest.raises(SettingsError, match=r"\ABus: Expected Endpoint"):
        ServiceBusSettings.read({"Bus": text}, "Bus")


def test_names_ignore_case() -> None:
    """Python upper-cases the environment on Windows."""
    settings = cosmos({"COSMOSCONNECTION__ACCOUNTENDPOINT": URL, "COSMOSCONNECTION__CREDENTIAL": "ManagedIdentity"})
    assert (settings.endpoint, settings.credential) == (URL, "managedidentity")


async def test_keyless_storage_can_be_given_by_service_uris() -> None:
    environment = {
        f"AzureWebJobsStorage__{name}ServiceUri": f"https://shop.{name}.example" for name in ("blob", "table")
    }
    opened = Runtime(IdempotentApp(), environment).clients.storage()
    assert opened.table.url.startswith("https://shop.table.example")
    assert opened.container.url == "https://shop.blob.example/parked-events"
    await opened.close()
