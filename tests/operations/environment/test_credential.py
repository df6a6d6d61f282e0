"""Tests the operator's sign-in, with the real azure-identity and stand-ins for `az` and azd that record each start."""

import asyncio
import base64
import json
import os
import re
import socket
import time
from collections import Counter
from datetime import UTC, datetime
from unittest.mock import patch

import pytest
from aiohttp import web
from aiohttp.test_utils import TestServer
from azure.core.credentials import AccessTokenInfo
from azure.eventhub.aio import EventHubConsumerClient, EventHubProducerClient
from azure.servicebus.aio import ServiceBusClient

from local.event_hubs import EventHubs
from local.service_bus import ServiceBus
from shared.operations.audit.log import export_to
from shared.operations.environment.credential import NoToken, OperatorCredential
from shared.operations.environment.services import Services
from shared.operations.environment.sources import Kind, Source, connected
from shared.operations.environment.storage_queues import queue_client
from shared.operations.environment.target import Target
from tests.support.hotel import app
from tests.support.isolation import isolated
from tests.support.terminal import WHY, run
from tests.support.time_zones import CALIFORNIA, INDIA, in_time_zone

SCOPE = "https://storage.azure.com/.default"
EXPIRY = datetime(2099, 1, 1, tzinfo=UTC).timestamp()
TOKEN = "header." + base64.urlsafe_b64encode(b'{"upn": "ann@example.org"} ').decode() + ".signature"
TENANT_OPTIONS = {"az": "--tenant", "azd": "--tenant-id"}
SIGN_IN = (
    "Cannot sign in to Azure (AADSTS700082). Run `azd auth login --tenant-id customer` or `az login --tenant customer`."
)


class Tools:
    def __init__(self, folder):
        self.folder = folder
        self._log = folder / "starts"
        self._log.touch()

    def signed_in(self, name, expiry=EXPIRY):
        answers = {
            "az": {"accessToken": TOKEN, "expires_on": int(expiry)},
            "azd": {"token": TOKEN, "expiresOn": f"{datetime.fromtimestamp(expiry, UTC):%Y-%m-%dT%H:%M:%SZ}"},
        }
        self._write(name, f"echo '{json.dumps(answers[name])}'")

    def expired(self, name):
        self._write(name, "echo 'AADSTS700082: The refresh token has expired.' >&2; exit 1")

    @property
    def starts(self):
        return self._log.read_text().splitlines()

    def _write(self, name, answer):
        program = self.folder / name
        program.write_text(f"#!/bin/sh\necho \"{name} $*\" >> '{self._log}'\n{answer}\n")
        program.chmod(0o755)


@pytest.fixture(autouse=True)
def tools(tmp_path):
    """Hide the developer's own sign-in. `dev` keeps the SDK from asking the instance metadata service."""
    others = {name: value for name, value in os.environ.items() if not name.startswith(("AZURE_", "IDENTITY_"))}
    own = {"PATH": str(tmp_path), "HOME": str(tmp_path), "AZURE_TOKEN_CREDENTIALS": "dev"}
    with patch.dict(os.environ, others | own, clear=True):
        yield Tools(tmp_path)


def without_tls(create, port):
    return lambda client, host, *more, **options: create(client, f"{host}:{port}", *more, use_tls=False, **options)


@pytest.fixture
async def cli(tmp_path, monkeypatch):
    """Run commands without keys. Only the brokers accept connections: their SDKs connect before they sign in."""
    topology = tmp_path / "topology.json"
    topology.write_text(json.dumps(app.declarations.topology.to_json()))
    async with ServiceBus.serving(topology) as bus, EventHubs.serving(topology) as hubs:
        clients = {ServiceBusClient: bus, EventHubProducerClient: hubs, EventHubConsumerClient: hubs}
        ports = {client: int(re.search(r":(\d+)", broker.connection_string)[1]) for client, broker in clients.items()}
        for client, port in ports.items():
            monkeypatch.setattr(client, "__init__", without_tls(client.__init__, port))
        connect = socket.socket.connect

        def only_to_brokers(own, address):
            if address not in [("127.0.0.1", port) for port in ports.values()]:
                raise ConnectionRefusedError
            connect(own, address)

        monkeypatch.setattr(socket.socket, "connect", only_to_brokers)
        values = {
            "ServiceBusConnection__fullyQualifiedNamespace": "127.0.0.1",
            "EventHubConnection__fullyQualifiedNamespace": "127.0.0.1",
            "CosmosConnection__accountEndpoint": "https://127.0.0.1/",
            "AzureWebJobsStorage__blobServiceUri": "https://127.0.0.1/account",
            "AzureWebJobsStorage__tableServiceUri": "https://127.0.0.1/account",
        }
        settings = tmp_path / "settings.json"
        settings.write_text(json.dumps({"Values": values, "TenantId": "customer"}))
        (tmp_path / "booking.json").write_text('{"messageId": "m1", "body": {"room": "1"}}')
        monkeypatch.chdir(tmp_path)
        yield lambda *words: run("--app", "tests.support.hotel:app", "--settings", settings, *words)


@pytest.mark.parametrize("tool", ["az", "azd"])
async def test_a_command_starts_the_tool_once_for_each_scope_and_names_the_tenant(cli, tools, tool):
    tools.signed_in(tool)
    await cli("doctor")
    scopes = Counter(re.search(r"https://([^/ ]+)", each)[1] for each in tools.starts)
    assert scopes == dict.fromkeys(["127.0.0.1", "storage.azure.com", "servicebus.azure.net", "eventhubs.azure.net"], 1)
    assert all(each.endswith(f"{TENANT_OPTIONS[tool]} customer") for each in tools.starts)


@pytest.mark.parametrize(
    "words",
    [
        ("status",),
        ("doctor",),
        ("explain", "m1"),
        ("documents", "list", "rooms"),
        ("dead-letters", "list"),
        ("dead-letters", "discard", "bookings:1", *WHY),
        ("parked", "list"),
        ("outbox", "list"),
        ("audit", "list"),
        ("send", "bookings", "booking.json"),
        ("send", "doors", "booking.json"),
    ],
    ids=" ".join,
)
async def test_an_expired_sign_in_is_one_line_with_the_command_to_run(cli, tools, words):
    tools.expired("az")
    tools.expired("azd")
    ran = await cli(*words)
    assert (ran.code, ran.err) == (2, f"Error: {SIGN_IN}\n")
    assert not re.search("role|network|managedidentity|login", ran.out)
    assert len(tools.starts) == len(set(tools.starts))


@pytest.mark.parametrize("tool", ["az", "azd"])
@pytest.mark.parametrize("zone", [INDIA, CALIFORNIA])
async def test_a_token_for_one_hour_lasts_one_hour_in_every_time_zone(cli, tools, tool, zone):
    expiry = int(time.time()) + 3600
    tools.signed_in(tool, expiry)

    with in_time_zone(zone):
        listed = await cli("dead-letters", "list")
        token = await OperatorCredential(None).get_token(SCOPE)

    assert listed.code == 0, listed
    assert token.expires_on == expiry


async def test_a_replay_does_not_advise_a_role_for_an_expired_sign_in(cli, tools, monkeypatch):
    monkeypatch.setattr("shared.operations.replay.replay._RETRY_BUDGET", 0)
    tools.expired("azd")
    ran = await cli("replay", "bookings", "booking.json", "--dry-run")
    assert ran.err.endswith(f"booking.json:1: Unfinished (message m1): Not signed in.\nError: {SIGN_IN}\n")


async def test_the_connection_of_another_trigger_uses_the_same_token(tools):
    tools.signed_in("azd")
    settings = {"Mail__queueServiceUri": "https://127.0.0.1/mail", "Labels__accountName": "labels"}
    services = Services.of(app, Target("the test", settings))
    await services.sign_in.get_token(SCOPE)
    for connection in ("Mail", "Labels"):
        source = Source("mail", Kind.STORAGE_QUEUE, connection=connection)
        async with connected(services, source) as broker, queue_client(broker, "invoices") as queue:
            await queue.credential.get_token(SCOPE)
    await services.close()
    assert len(tools.starts) == 1


async def test_a_token_is_shared_until_shortly_before_it_expires(tools):
    tools.signed_in("azd")
    now = EXPIRY - 3600
    credential = OperatorCredential(None, clock=lambda: now)
    for left, starts in [(3600, 1), (301, 1), (299, 2), (295, 2), (2, 3), (0, 4)]:
        now = EXPIRY - left
        tokens = await asyncio.gather(*(credential.get_token(SCOPE) for _ in range(5)))
        await credential.close()
        assert ({each.token for each in tokens}, len(tools.starts)) == ({TOKEN}, starts)


async def test_a_caller_that_gives_up_does_not_cancel_the_request_of_another(tools):
    tools.signed_in("azd")
    credential = OperatorCredential(None)
    first, second = (asyncio.create_task(credential.get_token(SCOPE)) for _ in range(2))
    await asyncio.sleep(0)
    first.cancel()
    assert ((await second).token, len(tools.starts)) == (TOKEN, 1)


async def test_a_running_console_notices_a_new_sign_in_with_the_other_tool(tools):
    now = 0
    credential = OperatorCredential(None, clock=lambda: now)
    tools.signed_in("az")
    await credential.get_token("https://other.example/.default")
    tools.expired("az")
    with pytest.raises(NoToken, match="Run `azd auth login` or `az login`"):
        await credential.get_token(SCOPE)
    tools.signed_in("azd")
    now = 10
    assert (await credential.get_token(SCOPE)).token == TOKEN


@pytest.mark.parametrize("tool", ["az", "azd"])
@pytest.mark.parametrize(
    ("tenant", "own", "asked"),
    [("customer", "", True), ("customer", "customer", True), ("customer", "own", False), (None, "own", False)],
)
async def test_the_tenant_is_named_unless_it_is_unknown_or_the_operator_has_another(tools, tool, tenant, own, asked):
    tools.signed_in(tool)
    os.environ["AZURE_TENANT_ID"] = own
    await OperatorCredential(tenant).get_token(SCOPE)
    assert re.findall("--tenant.*", tools.starts[0]) == [f"{TENANT_OPTIONS[tool]} customer"] * asked
    assert os.environ["AZURE_TENANT_ID"] == own


async def test_a_challenge_is_not_answered_with_the_token_that_was_refused(tools):
    tools.signed_in("azd")
    credential = OperatorCredential("customer")
    await credential.get_token(SCOPE)
    await credential.get_token(SCOPE, tenant_id="other")
    await credential.get_token(SCOPE, claims="{}")
    assert [each.partition("--tenant-id ")[2] for each in tools.starts] == [
        "customer",
        "other",
        "customer --claims e30=",
    ]


@pytest.mark.parametrize("own", ["customer", "customer.onmicrosoft.com"])
async def test_a_service_principal_keeps_its_tenant_under_either_name(monkeypatch, own):
    """Only the HTTP request is replaced, so the SDK's check of the tenant runs."""
    urls = []

    async def entra_id(_client, request, **_options):
        urls.append(request.url)
        return AccessTokenInfo(TOKEN, int(EXPIRY))

    monkeypatch.setattr("azure.identity.aio._internal.aad_client.AadClient._run_pipeline", entra_id)
    os.environ.update(AZURE_TENANT_ID=own, AZURE_CLIENT_ID="c", AZURE_CLIENT_SECRET="s")
    os.environ["AZURE_TOKEN_CREDENTIALS"] = "EnvironmentCredential"
    assert (await OperatorCredential("customer").get_token(SCOPE)).token == TOKEN
    assert urls == [f"https://login.microsoftonline.com/{own}/oauth2/v2.0/token"]


async def test_a_managed_identity_still_comes_first_and_a_connection_keeps_the_one_that_it_names(tools):
    async def identity(request):
        token = request.query.get("client_id", "system")
        return web.json_response({"access_token": token, "expires_on": int(EXPIRY), "resource": SCOPE})

    service = web.Application()
    service.router.add_get("/token", identity)
    tools.signed_in("az")
    named = {"accountName": "shop", "credential": "managedidentity", "clientId": "named"}
    settings = {f"AzureWebJobsStorage__{name}": value for name, value in named.items()}
    async with TestServer(service) as server:
        os.environ.update(IDENTITY_ENDPOINT=str(server.make_url("/token")), IDENTITY_HEADER="h")
        del os.environ["AZURE_TOKEN_CREDENTIALS"]
        services = Services.of(app, Target("the test", settings, tenant="customer"))
        tokens = [(await each.get_token(SCOPE)).token for each in (services.operator, services.credential)]
        await services.close()
    assert (tokens, tools.starts) == (["system", "named"], [])


@pytest.mark.parametrize(
    ("variable", "text"),
    [("AZURE_CLIENT_SECRET", "AZURE_CLIENT_SECRET is set"), ("AZURE_TOKEN_CREDENTIALS", "for AZURE_TOKEN_CREDENTIALS")],
)
async def test_a_variable_that_can_be_the_cause_is_named(variable, text):
    # With this endpoint, not even an SDK that ignored the value would ask the instance metadata service.
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        os.environ.update(IDENTITY_ENDPOINT=f"http://127.0.0.1:{closed.getsockname()[1]}/", IDENTITY_HEADER="h")
        os.environ[variable] = "wrong"
        with pytest.raises(NoToken, match=text):
            await OperatorCredential(None).get_token(SCOPE)


def test_the_audit_log_is_exported_with_a_token_for_the_tenant(tools, tmp_path):
    tools.signed_in("az")
    with isolated(tmp_path, {}), patch("azure.monitor.opentelemetry.exporter.AzureMonitorLogExporter") as exporter:
        export_to("InstrumentationKey=unused", keyless=True, tenant="customer")
        exporter.call_args.kwargs["credential"].get_token(SCOPE)
    assert tools.starts[0].endswith("--tenant customer")
