"""Tests that a denied request names the identity that made it. The SDKs' methods are replaced, so nothing is sent."""

import os
from contextlib import aclosing
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest
from azure.core.exceptions import HttpResponseError
from azure.cosmos.aio import ContainerProxy, CosmosClient
from azure.data.tables.aio import TableClient
from azure.eventhub.aio import EventHubProducerClient
from azure.eventhub.exceptions import AuthenticationError, ConnectError
from azure.servicebus.aio import ServiceBusSender
from azure.servicebus.exceptions import ServiceBusAuthenticationError, ServiceBusAuthorizationError

from shared.app import IdempotentApp, Runtime
from shared.idempotency import Create, Destination, DestinationKind, Outgoing, SystemClock, TransientFailure
from shared.parking.table import TableParkingLot
from shared.relay.sender import SendingRefused
from shared.stores.errors import ContainerUnusable

STORAGE, COSMOS, BUS, HUBS = "AzureWebJobsStorage", "CosmosConnection", "ServiceBusConnection", "EventHubConnection"
KEYLESS = {
    f"{STORAGE}__accountName": "shop",
    f"{COSMOS}__accountEndpoint": "https://shop.invalid/",
    f"{BUS}__fullyQualifiedNamespace": "bus.invalid",
    f"{HUBS}__fullyQualifiedNamespace": "hubs.invalid",
}
KEYED = {
    STORAGE: "AccountName=shop;AccountKey=a2V5",
    COSMOS: "AccountEndpoint=https://shop.invalid/;AccountKey=a2V5",
    BUS: "Endpoint=sb://bus.invalid/;SharedAccessKeyName=app;SharedAccessKey=a2V5",
    HUBS: "Endpoint=sb://hubs.invalid/;SharedAccessKeyName=app;SharedAccessKey=a2V5",
}
APP = IdempotentApp(database="shop")
TABLE, CONTAINER = APP.table("members", partition_key="/p"), APP.container("orders", partition_key="/p")
UNSET = dict.fromkeys(["subject", "content_type", "session_id", "partition_key", "correlation_id", "due"])
MESSAGE = Outgoing(message_id="1", body=b"", properties={}, **UNSET)


def forbidden():
    error = HttpResponseError("forbidden")
    error.status_code = 403
    return error


def with_condition(kind, condition):
    error = kind(message="denied")
    error.inner_exception, error.error = SimpleNamespace(condition=f"amqp:{condition}".encode()), condition
    return error


@pytest.fixture(autouse=True)
def denying_services(monkeypatch):
    for name in [each for each in os.environ if each.startswith("AZURE_")]:
        monkeypatch.delenv(name)
    denied = {
        TableClient: ["get_entity", "create_entity"],
        ContainerProxy: ["read", "read_item", "query_items", "execute_item_batch"],
    }
    for client, methods in denied.items():
        for method in methods:
            monkeypatch.setattr(client, method, Mock(side_effect=forbidden()))
    monkeypatch.setattr(CosmosClient, "__aenter__", AsyncMock())


async def read_row(clients, _patch):
    await clients.open_table(TABLE, Mock(), SystemClock()).read("a", "b")


async def park(clients, patch):
    patch.setattr("shared.parking.table.row_of", lambda _: SimpleNamespace(blobs={}, entity={}))
    lot = TableParkingLot(clients.storage)
    try:
        await lot.park(Mock())
    finally:
        await lot.close()


async def open_account(clients, patch):
    patch.setattr(CosmosClient, "__aenter__", AsyncMock(side_effect=forbidden()))
    await clients.cosmos()


async def check_container(clients, _patch):
    await clients.open_store(CONTAINER, Mock())


def in_cosmos(method, *arguments):
    async def call(clients, patch):
        patch.setattr("shared.stores.cosmos_account.check_container", AsyncMock())
        patch.setattr("shared.stores.cosmos_account.check_contents", AsyncMock())
        store = await clients.open_store(CONTAINER, Mock())
        await getattr(store, method)("a", *arguments)

    return call


def sending(kind, error):
    async def send(clients, patch):
        patch.setattr(ServiceBusSender, "create_message_batch", AsyncMock(side_effect=error))
        patch.setattr(EventHubProducerClient, "create_batch", AsyncMock(side_effect=error))
        await clients.brokers.sender(Destination("events", kind)).send([MESSAGE])

    return send


QUEUE, HUB = DestinationKind.QUEUE, DestinationKind.EVENT_HUB
REQUESTS = {
    "table": (STORAGE, read_row),
    "parking": (STORAGE, park),
    "account": (COSMOS, open_account),
    "container": (COSMOS, check_container),
    "read": (COSMOS, in_cosmos("read", "b")),
    "query": (COSMOS, in_cosmos("read_many", ["b"])),
    "commit": (COSMOS, in_cosmos("commit", [Create("b", {})])),
    "queue": (BUS, sending(QUEUE, with_condition(ServiceBusAuthorizationError, "unauthorized-access"))),
    "queue's token": (BUS, sending(QUEUE, with_condition(ServiceBusAuthenticationError, "client-error"))),
    "hub": (HUBS, sending(HUB, with_condition(ConnectError, "unauthorized-access"))),
    "hub's token": (HUBS, sending(HUB, with_condition(AuthenticationError, "client-error"))),
}


async def error_of(request, settings, monkeypatch):
    async with aclosing(Runtime(APP, settings)) as runtime:
        with pytest.raises((TransientFailure, ContainerUnusable, SendingRefused)) as error:
            await request(runtime.clients, monkeypatch)
    return str(error.value)


@pytest.mark.parametrize("name", REQUESTS)
async def test_a_denied_request_names_the_identity_and_how_to_choose_another(name, monkeypatch):
    connection, request = REQUESTS[name]
    monkeypatch.setenv("AZURE_CLIENT_ID", "for-the-apps-own-code")
    error = await error_of(request, KEYLESS | {f"{connection}__credential": "managedidentity"}, monkeypatch)
    assert "the managed identity in AZURE_CLIENT_ID" in error
    assert f"set {connection}__credential=managedidentity and {connection}__clientId" in error
    assert "For the system-assigned identity, remove AZURE_CLIENT_ID" in error


@pytest.mark.parametrize("name", REQUESTS)
async def test_a_denied_key_names_no_identity(name, monkeypatch):
    assert "identity" not in await error_of(REQUESTS[name][1], KEYED, monkeypatch)


PRINCIPAL = {"AZURE_TENANT_ID": "hunter2", "AZURE_CLIENT_ID": "hunter2", "AZURE_CLIENT_SECRET": "hunter2"}
POD = {"AZURE_TENANT_ID": "hunter2", "AZURE_CLIENT_ID": "hunter2", "AZURE_FEDERATED_TOKEN_FILE": "hunter2"}


@pytest.mark.parametrize(
    ("suffixes", "variables", "identity"),
    [
        ({}, {}, "the system-assigned identity, or the signed-in developer outside Azure"),
        ({"credential": "managedidentity"}, PRINCIPAL, "the service principal in AZURE_CLIENT_ID"),
        ({}, POD, "the pod's workload identity"),
        ({}, {"AZURE_TOKEN_CREDENTIALS": "dev"}, "the credential that AZURE_TOKEN_CREDENTIALS selects"),
        ({"credential": "workloadidentity"}, POD | PRINCIPAL, "the pod's workload identity"),
        ({"clientId": "hunter2"}, {"AZURE_CLIENT_ID": "hunter2"}, f"the managed identity in {STORAGE}__clientId, or"),
        ({"clientId": "hunter2"}, PRINCIPAL, "the service principal in AZURE_CLIENT_ID"),
        (
            {"credential": "managedidentity", "clientId": "hunter2", "managedIdentityResourceId": "hunter2"},
            PRINCIPAL,
            f"the managed identity in {STORAGE}__clientId.",
        ),
        (
            {"managedIdentityResourceId": "hunter2"},
            PRINCIPAL,
            f"the managed identity in {STORAGE}__managedIdentityResourceId.",
        ),
        (
            {"tenantId": "hunter2", "clientId": "hunter2", "clientSecret": "hunter2"},
            PRINCIPAL,
            f"the service principal in {STORAGE}__clientId.",
        ),
    ],
)
async def test_the_identity_is_named_by_its_setting_and_no_value_is_shown(suffixes, variables, identity, monkeypatch):
    for name, value in variables.items():
        monkeypatch.setenv(name, value)
    settings = {f"{STORAGE}__{suffix}": value for suffix, value in suffixes.items()}
    error = await error_of(read_row, KEYLESS | settings, monkeypatch)
    assert f"The library signs in as {identity}" in error
    assert "hunter2" not in error
