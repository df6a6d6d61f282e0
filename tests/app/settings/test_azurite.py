"""Tests where Azurite's connection strings lead, in the app and in the commands. No request is sent."""

import pytest

from shared.app import IdempotentApp, Runtime
from shared.idempotency import TransientFailure
from shared.operations.environment.services import Services
from shared.operations.environment.storage_queues import queue_client
from shared.operations.environment.target import Target

DEFAULT = "DefaultEndpointsProtocol=http;AccountName=devstoreaccount1;AccountKey=aHVudGVyMg=="
SHOP = "AccountName=shop;AccountKey=aHVudGVyMg=="
LOCAL = "http://127.0.0.1:{port}/devstoreaccount1"
PORTS = {"Blob": 10000, "Queue": 10001, "Table": 10002}


def urls(pattern, services=PORTS):
    return {each: pattern.format(port=PORTS[each], service=each.lower()) for each in services}


def endpoints(pattern, *services):
    return "".join(f";{service}Endpoint={url}" for service, url in urls(pattern, services).items())


@pytest.fixture
async def connect():
    """Provide a function that returns the services of an app with `once`, for a connection string."""
    opened = []

    def services(text):
        app, settings = IdempotentApp(), {"AzureWebJobsStorage": text}
        app.once("send", identity=str, fingerprint="content", in_doubt="repeat")(lambda id: None)
        opened.append(Services(Runtime(app, settings), Target("the test", settings)))
        return opened[-1]

    yield services
    for each in opened:
        await each.close()


async def url_of(services, service):
    if service == "Queue":
        async with queue_client(services, "orders") as queue:
            return queue.url.removesuffix("/orders")
    if service == "Blob":
        return services.storage.container.url.removesuffix("/parked-events")
    (table,) = services.runtime.declarations.tables.values()
    return services.runtime.clients.open_table(table, hook=None, clock=None).table.url


@pytest.mark.parametrize(
    "text", ["UseDevelopmentStorage=true", "UseDevelopmentStorage=true;", "usedevelopmentstorage=True"]
)
async def test_each_spelling_of_the_short_form_leads_to_azurite(connect, text):
    services = connect(text)
    assert {each: await url_of(services, each) for each in PORTS} == urls(LOCAL)


@pytest.mark.parametrize("named", [PORTS, ["Blob", "Queue"], ["Blob"], ["Queue"], ["Table"]], ids="+".join)
@pytest.mark.parametrize(
    ("account", "pattern"),
    [
        (DEFAULT, LOCAL),
        (DEFAULT, "http://shop_azurite_1:{port}/devstoreaccount1"),
        (SHOP, "https://[::1]:{port}/shop"),
        (SHOP, "http://shop.{service}.localhost:{port}"),
    ],
    ids=["default", "underscores", "own account", "account in the host name"],
)
async def test_a_missing_endpoint_follows_from_one_with_its_default_port(connect, account, pattern, named):
    services = connect(f"{account}{endpoints(pattern, *named)};")
    assert {each: await url_of(services, each) for each in PORTS} == urls(pattern)


@pytest.mark.parametrize("missing", PORTS)
@pytest.mark.parametrize(
    ("account", "url"),
    [(DEFAULT, "http://azurite/devstoreaccount1"), (SHOP, "http://127.0.0.1:7/shop")],
    ids=["default", "own account"],
)
async def test_an_endpoint_that_cannot_be_derived_is_asked_for_by_name(connect, account, url, missing):
    services = connect(account + endpoints(url, *PORTS.keys() - {missing}))
    with pytest.raises(TransientFailure, match=f"AzureWebJobsStorage: Expected {missing}Endpoint=") as failure:
        await url_of(services, missing)
    assert "aHVudGVyMg" not in str(failure.value)


async def test_azurites_account_without_any_endpoint_does_not_lead_to_azure(connect):
    with pytest.raises(TransientFailure, match="TableEndpoint="):
        await url_of(connect(DEFAULT), "Table")


async def test_an_endpoint_that_is_not_used_may_be_missing(connect):
    url = "http://127.0.0.1:7/devstoreaccount1"
    services = connect(DEFAULT + endpoints(url, "Table"))
    services.runtime.clients.check_settings()
    assert await url_of(services, "Table") == url


@pytest.mark.parametrize(
    ("text", "table"),
    [
        (f"{SHOP};BlobEndpoint=https://files.example", "https://shop.table.core.windows.net"),
        (f"{SHOP};BlobEndpoint=https://gateway.example:443/shop", "https://shop.table.core.windows.net"),
        (f"{SHOP};BlobEndpoint=https://files.example:8443", "https://shop.table.core.windows.net"),
        (f"{DEFAULT};EndpointSuffix=azurite.example", "http://devstoreaccount1.table.azurite.example"),
    ],
    ids=["custom domain", "gateway", "custom port", "own suffix"],
)
async def test_other_custom_hosts_keep_the_table_endpoint_of_their_account(connect, text, table):
    assert await url_of(connect(text), "Table") == table
