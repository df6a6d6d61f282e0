"""Tests `make test-azure` against stand-ins that each test starts on free ports."""

import asyncio
import json
import os
import re
import signal
import socket
import sys
from contextlib import asynccontextmanager, suppress
from pathlib import Path

import pytest
from aiohttp import web
from azure.cosmos import PartitionKey
from azure.cosmos.aio import CosmosClient
from azure.data.tables.aio import TableServiceClient
from azure.servicebus import ServiceBusMessage
from azure.servicebus.aio import ServiceBusClient

from local.cosmos import Cosmos, Fault, When
from local.event_hubs import EventHubs
from local.service_bus import ServiceBus
from local.stack.azurite import ACCOUNT_KEY
from shared.operations.errors import InvalidRequest
from tests.contract import assumes
from tests.contract.azure_services import PREFIX
from tests.contract.conftest import storage as storage
from tests.contract.destinations import SUBSCRIPTION, TOPOLOGY

from .connections import TITLES, read_connections

pytestmark = pytest.mark.asyncio(loop_scope="package")

ROOT = Path(__file__).parents[2]
WITH_PRODUCTION = {
    **TOPOLOGY,
    "queues": {**TOPOLOGY["queues"], "orders": {}},
    "eventHubs": {**TOPOLOGY["eventHubs"], "stock": TOPOLOGY["eventHubs"][f"{PREFIX}-hub"]},
}


def settings_file(folder, **values):
    (path := folder / "my settings.json").write_text(json.dumps({"Values": values}))
    return path


@asynccontextmanager
async def started(settings, only=""):
    process = await asyncio.create_subprocess_exec(
        *(sys.executable, "-m", "tests.real_services", settings),
        cwd=ROOT,
        env=os.environ | {"PYTEST_ADDOPTS": f"-k '{only}'"},
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.STDOUT,
    )
    try:
        yield process
    finally:
        with suppress(ProcessLookupError):
            process.kill()
        await process.wait()


async def finished(process):
    output = (await process.communicate())[0].decode()
    print(output)  # noqa: T201 - pytest shows it if the test fails
    return process.returncode, output


async def run(settings, only=""):
    async with started(settings, only) as process:
        return await finished(process)


def verdicts(output, title):
    """Map each assumption of a service, up to its colon, to its verdict."""
    section = output.partition(f"\n\n{title}\n")[2].partition("\n\n")[0]
    return {text: verdict for verdict, text in re.findall(r"(?m)^  (held|not checked|NOT HELD) +([^:\n]+)", section)}


def databases(cosmos):
    return [each["id"] for each in cosmos.store.catalog.databases()]


@asynccontextmanager
async def with_data_role():
    """Yield an account that refuses to create databases, and the reserved container in it."""
    async with Cosmos.serving() as cosmos, CosmosClient(cosmos.endpoint, cosmos.key) as client:
        database = await client.create_database(PREFIX)
        container = await database.create_container("orders", PartitionKey("/orderId"), default_ttl=-1)
        cosmos.faults.add(Fault(operation="CreateDatabase", status=403, substatus=5300, times=None))
        yield cosmos, container


async def test_everything_holds_and_is_removed_from_the_reserved_entities(tmp_path, storage):
    async with (
        with_data_role() as (cosmos, container),
        ServiceBus.serving(WITH_PRODUCTION) as bus,
        EventHubs.serving(WITH_PRODUCTION) as hubs,
        TableServiceClient.from_connection_string(storage) as tables,
    ):
        await tables.create_table("contracttestsOfTheUser")
        before = bus.statistics()["queues"]["orders"], hubs.statistics()["hubs"]["stock"]
        code, output = await run(
            settings_file(
                tmp_path,
                CosmosConnection=cosmos.connection_string,
                AzureWebJobsStorage=storage,
                ServiceBusConnection=bus.connection_string,
                EventHubConnection=hubs.connection_string,
            )
        )
        assert code == 0
        assert [set(verdicts(output, title).values()) for title in TITLES.values()] == [{"held"}] * 4
        marks = [each for name, each in vars(assumes).items() if isinstance(each, pytest.MarkDecorator) and each.args]
        assert [each.args[0] for each in marks if each.args[0] not in output] == []
        assert f"localhost:{bus.amqp_port}, with a key" in output.partition("writing only")[0]
        assert not any(secret in output for secret in (cosmos.key, ACCOUNT_KEY, "SAS_KEY_VALUE"))
        assert f"Those in {PREFIX}-hub remain" in output

        assert [each async for each in container.read_all_items()] == []
        assert [each.name async for each in tables.list_tables()] == ["contracttestsOfTheUser"]
        queues, topic = bus.statistics()["queues"], bus.statistics()["topics"][f"{PREFIX}-topic"]
        assert [each["active"] for each in (*queues.values(), topic["subscriptions"][SUBSCRIPTION])] == [0] * 4
        assert (queues["orders"], hubs.statistics()["hubs"]["stock"]) == before


class ManagedBus(ServiceBus):
    """Accepts requests to create entities, but ignores their duplicate detection, and refuses to delete a topic."""

    def administration(self):
        self.existing = set()

        async def create(request):
            name, body = request.match_info["name"], await request.text()
            if "TopicDescription" in body:
                self.extend({"topics": {name: {"subscriptions": {SUBSCRIPTION: {}}}}})
            elif "QueueDescription" in body:
                self.extend({"queues": {name: {"requiresSession": "RequiresSession>true" in body}}})
            self.existing.add(name.partition("/")[0])
            return web.Response(status=201, text=body, content_type="application/xml")

        async def delete(request):
            if request.match_info["name"].endswith("-topic"):
                return web.Response(status=403)
            self.existing.remove(request.match_info["name"])
            return web.Response()

        app = web.Application()
        app.add_routes([web.put("/{name:.*}", create), web.delete("/{name:.*}", delete)])
        return app


async def test_broken_and_unchecked_assumptions_and_leftovers_are_named(tmp_path):
    async with Cosmos.serving() as cosmos, ManagedBus.serving({}) as bus, EventHubs.serving({"eventHubs": {}}) as hubs:
        stopped = cosmos.clock.now() + 3600
        cosmos.clock.now = lambda: stopped
        cosmos.faults.add(Fault(operation="CreateContainer", status=400))  # as a serverless account refuses throughput
        cosmos.faults.add(Fault(operation="Batch", status=429))
        settings = settings_file(
            tmp_path,
            CosmosConnection=cosmos.connection_string,
            ServiceBusConnection=bus.connection_string,
            EventHubConnection=hubs.connection_string,
        )
        only = "every_request or an_older_etag or created_again_but or duplicate_detection or a_session_queue"
        code, output = await run(settings, f"{only} or a_commit_returns_etags")
    assert code == 1
    found = verdicts(output, "Cosmos DB")
    assert (found["TTL expiry"], found["Atomic batches"]) == ("NOT HELD", "not checked")
    assert found["Responses have the expected status codes and charges"] == "held"
    assert re.search(r"not checked +ETags.*\n.*test_a_commit_returns_etags.*429", output)
    found = verdicts(output, "Service Bus")
    assert found["Duplicate detection"] == "NOT HELD"
    assert "drops_a_resent_message: AssertionError" in output
    assert found["A session queue accepts only messages with a session id"] == "held"
    for title in ("Table storage", "Event Hubs"):
        assert set(verdicts(output, title).values()) == {"not checked"}
    assert "The file has no AzureWebJobsStorage setting" in output
    assert f"-n {PREFIX}-hub --partition-count" in output
    assert databases(cosmos) == []
    assert re.findall(r"Could not remove Service Bus \w+ (\S+)\.", output) == [*bus.existing] != []


@pytest.mark.parametrize(
    ("operation", "number"), [("Batch", signal.SIGINT), ("CreateDatabase", signal.SIGTERM)], ids=["testing", "creating"]
)
async def test_an_interrupted_run_removes_what_it_wrote(tmp_path, operation, number):
    async with Cosmos.serving() as cosmos:
        cosmos.faults.add(Fault(operation=operation, when=When.AFTER, hold=True))
        async with started(settings_file(tmp_path, CosmosConnection=cosmos.connection_string)) as process:
            async with asyncio.timeout(300):
                await cosmos.holds.until(1)
            assert len(databases(cosmos)) == 1
            process.send_signal(number)
            code, output = await finished(process)
    assert (code, databases(cosmos)) == (130, [])
    assert set(verdicts(output, "Cosmos DB").values()) == {"not checked"}
    assert "Nothing was left behind" in output


async def test_reserved_entities_that_hold_data_are_left_alone(tmp_path):
    async with with_data_role() as (cosmos, container), ServiceBus.serving(TOPOLOGY) as bus:
        await container.create_item({"id": "theirs", "orderId": "1"})
        async with ServiceBusClient.from_connection_string(bus.connection_string) as client:
            await client.get_queue_sender(f"{PREFIX}-queue").send_messages(ServiceBusMessage("theirs"))
        code, output = await run(
            settings_file(
                tmp_path, CosmosConnection=cosmos.connection_string, ServiceBusConnection=bus.connection_string
            )
        )
        assert (code, output.count("is not empty"), "  held" in output) == (1, 2, False)
        assert [each["id"] async for each in container.read_all_items()] == ["theirs"]
        assert bus.statistics()["queues"][f"{PREFIX}-queue"]["active"] == 1


async def test_an_unreachable_namespace_is_not_checked_and_has_no_leftovers(tmp_path):
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        key = "SharedAccessKeyName=a;SharedAccessKey=hidden;UseDevelopmentEmulator=true"
        connection = f"Endpoint=sb://127.0.0.1:{closed.getsockname()[1]};{key}"
        code, output = await run(settings_file(tmp_path, ServiceBusConnection=connection))
    assert (code, set(verdicts(output, "Service Bus").values())) == (1, {"not checked"})
    assert "Nothing was left behind" in output


async def test_identity_based_settings_are_read_without_connecting(tmp_path):
    settings = settings_file(
        tmp_path,
        cosmosconnection__accountEndpoint="https://db.invalid:443/",
        AzureWebJobsStorage__blobServiceUri="https://blob.invalid",
        AzureWebJobsStorage__tableServiceUri="https://table.invalid",
        ServiceBusConnection__fullyQualifiedNamespace="bus.invalid",
        EventHubConnection="",
    )
    assert list(map(str, read_connections(settings).values())) == [
        f"{host}, with a Microsoft Entra identity" for host in ("db.invalid:443", "table.invalid", "bus.invalid")
    ]


@pytest.mark.parametrize(
    ("values", "problem"),
    [
        ({"Other": "1"}, "has no connection"),
        ({"CosmosConnection": "AccountKey=hidden"}, "CosmosConnection: Expected AccountEndpoint"),
        (
            {"EventHubConnection": "Endpoint=sb://a.invalid;SharedAccessKeyName=a;SharedAccessKey=hidden;EntityPath=b"},
            "without EntityPath",
        ),
    ],
)
async def test_unusable_settings_are_refused(tmp_path, values, problem):
    with pytest.raises(InvalidRequest, match=problem) as refused:
        read_connections(settings_file(tmp_path, **values))
    assert "hidden" not in str(refused.value)
