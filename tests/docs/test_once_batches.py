"""Runs the text of the manual's batch examples under the local host, and compares their work with a ledger."""

import json
import os
from base64 import b64decode
from contextlib import AsyncExitStack
from dataclasses import dataclass
from datetime import timedelta
from pathlib import Path

import aiohttp
import pytest
import pytest_asyncio
from azure.core.exceptions import ResourceNotFoundError
from azure.eventhub import EventData
from azure.eventhub.aio import EventHubProducerClient
from azure.storage.blob.aio import ContainerClient
from azure.storage.queue.aio import QueueClient

from local.host.host import FunctionsHost
from local.stack.azurite import PROGRAM, start_azurite
from local.stack.event_hubs import start_event_hubs
from local.stack.launcher import Launcher
from tests.support.waiting import eventually

from .pages import ROOT, load, source_of

pytestmark = pytest.mark.asyncio(loop_scope="module")

HUBS = ("readings", "insights-logs")
RETRY_DELAY = timedelta(seconds=10)
# These lines are appended to an example, and replace only its own work.
LEDGER = "\nfrom tests.docs import ledger\nledger.outlive_crashed_claims()\n"
SAVE = "def save(item):\n    ledger.apply(item['id'])\n"
FORWARD = "logger.info = lambda text, category: ledger.apply(category)\n"


@dataclass
class Example:
    """A running example, and its event hub."""

    host: FunctionsHost
    producer: EventHubProducerClient
    storage: str
    ledger: Path

    async def process(self, bodies, last):
        """Send the events in one batch, and return what was applied before the event that follows them."""
        self.ledger.write_text("")
        await self.producer.send_batch([EventData(body) for body in bodies])
        await self.producer.send_batch([EventData(last)])
        await eventually(self._has_ended, 120)
        return self.ledger.read_text().split()[:-1]

    def _has_ended(self):
        if self.host.in_flight:
            return False
        if any(name.endswith("/end") for name in self.ledger.read_text().split()):
            return True
        self.host.advance_clock(RETRY_DELAY)
        return False

    async def take(self, queue):
        """Empty a Storage queue, and return the ids in its messages."""
        async with QueueClient.from_connection_string(self.storage, queue) as client:
            try:
                messages = [message async for message in client.receive_messages(messages_per_page=32)]
            except ResourceNotFoundError:
                return []
            for message in messages:
                await client.delete_message(message)
        return [json.loads(b64decode(message.content))["id"] for message in messages]

    async def take_outputs(self, until):
        """Empty the queue `saved-readings` until it has had this id, and return all its ids."""
        sent = []

        async def has_sent_the_last_output():
            sent.extend(await self.take("saved-readings"))
            return until in sent

        await eventually(has_sent_the_last_output, 120)
        return sent

    async def take_failed_items(self):
        """Empty the container of `set_aside`, and return the bodies in it."""
        async with ContainerClient.from_connection_string(self.storage, "failed-items") as container:
            if not await container.exists():
                return []

            bodies = []
            async for name in container.list_blob_names():
                download = await container.download_blob(name)
                bodies.append(await download.readall())
                await container.delete_blob(name)
        return bodies


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def settings(tmp_path_factory):
    if not PROGRAM.exists() and not os.environ.get("CI"):
        pytest.skip("azurite is not installed: sh local/prepare.sh azurite local/azurite/node_modules/.ready")

    folder = tmp_path_factory.mktemp("services")
    topology = folder / "topology.json"
    topology.write_text(
        json.dumps({"eventHubs": {hub: {"partitionCount": 1, "messageRetention": "P1D"} for hub in HUBS}})
    )
    async with AsyncExitStack() as exits, aiohttp.ClientSession() as session:
        launcher = Launcher(exits, session, folder)
        storage = await start_azurite(launcher, (0, 0, 0))
        broker = await start_event_hubs(launcher, 0, 0, topology)
        yield {"AzureWebJobsStorage": storage.connection_string, "EventHubConnection": broker.connection_string}


def only(function, page):
    """Return the settings that disable the page's other functions. The worker still loads them."""
    others = {other.get_function_name() for other in load(page).app.get_functions()} - {function}
    return {f"AzureWebJobs.{name}.Disabled": "true" for name in others}


async def start(exits, folder, settings, source, hub):
    (folder / "function_app.py").write_text(source)
    (folder / "host.json").write_text('{"version": "2.0"}')
    ledger = folder / "ledger.txt"
    own_settings = {"LEDGER": str(ledger), "PYTHONPATH": str(ROOT)}
    host = await exits.enter_async_context(FunctionsHost.running(folder, settings | own_settings))
    producer = EventHubProducerClient.from_connection_string(settings["EventHubConnection"], eventhub_name=hub)
    return Example(host, await exits.enter_async_context(producer), settings["AzureWebJobsStorage"], ledger)


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def readings(settings, tmp_path_factory):
    source = source_of("examples/once_batches.py") + LEDGER + SAVE
    settings = settings | only("read_batch", "examples/once_batches.py")
    async with AsyncExitStack() as exits:
        yield await start(exits, tmp_path_factory.mktemp("readings"), settings, source, "readings")


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def logs(settings, tmp_path_factory):
    source = source_of("examples/several_records.py") + LEDGER + FORWARD
    settings = settings | only("read_logs", "examples/several_records.py")
    async with AsyncExitStack() as exits:
        yield await start(exits, tmp_path_factory.mktemp("logs"), settings, source, "insights-logs")


CASES = {
    # The item between two healthy ones, and whether it is applied in the end.
    "a bad body": ("cut", False),
    "an item that always raises": ("refused", False),
    "an update that fails once": ("fails-once", True),
    "a killed worker": ("kills-once", True),
}


def reading(name):
    return b'{"id": "cut' if name.endswith("/cut") else json.dumps({"id": name}).encode()


def records(*names):
    return json.dumps({"records": [{"category": name} for name in names]}).encode()


@pytest.mark.parametrize(("fault", "is_applied"), CASES.values(), ids=CASES)
async def test_the_hub_batch_applies_every_healthy_event_once_and_in_order(readings, fault, is_applied):
    first, faulty, last, end = (f"{fault}/{name}" for name in ("first", fault, "last", "end"))
    healthy = [first, faulty, last] if is_applied else [first, last]

    applied = await readings.process(map(reading, [first, faulty, last, first]), reading(end))
    sent = await readings.take_outputs(until=end)
    set_aside = await readings.take_failed_items()

    assert applied == healthy
    assert set(sent) == {*healthy, end}
    assert set_aside == ([reading(faulty)] if fault == "refused" else [])


async def test_a_large_bad_event_is_set_aside_and_does_not_block_its_partition(readings):
    large = json.dumps({"id": "large/refused", "padding": "x" * 100_000}).encode()

    applied = await readings.process([large, large, reading("large/last")], reading("large/end"))
    await readings.take_outputs(until="large/end")

    assert applied == ["large/last"]
    assert await readings.take_failed_items() == [large]


@pytest.mark.parametrize(("fault", "is_applied"), CASES.values(), ids=CASES)
async def test_the_loop_over_records_applies_every_healthy_record_once(logs, fault, is_applied):
    first, faulty, last, end = (f"logs-{fault}/{name}" for name in ("first", fault, "last", "end"))
    healthy = [first, faulty, last] if is_applied else [first, last]
    bodies = [records(first), reading(faulty), records(last)] if fault == "cut" else [records(first, faulty, last)]

    applied = await logs.process([*bodies, records(first)], records(end))

    assert sorted(applied) == sorted(healthy)
