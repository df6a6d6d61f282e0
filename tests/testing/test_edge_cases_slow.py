"""Runs the table of edge cases against one `dev` process. test_edge_cases.py runs the same table against `Harness`."""

import asyncio
import json
import shutil
import time
from contextlib import aclosing

import aiohttp
import pytest
from azure.eventhub import EventData
from azure.servicebus import ServiceBusMessage, ServiceBusSubQueue
from idempotent_consumers.testing import Request

from shared.app import Runtime
from shared.parking.reading import ParkedRows
from shared.testing.comparison import business_fields
from shared.testing.messages import encode
from tests.support.dev import ROOT, running_dev

from .edge_cases import APP, CASES, PAST_THE_WINDOW, addressed, app, observation

TIMEOUT_SECONDS = 90


class Client:
    def __init__(self, runtime, http, url, control):
        self.runtime, self.http, self.url, self.control = runtime, http, url, control
        self.bus = runtime.clients.brokers.service_bus().client()
        self.storage = runtime.clients.storage()
        runtime.on_close(self.storage.close)
        self.statuses = {name: [] for name in CASES}

    async def send(self, inputs):
        """Send each source's messages as one batch, and each case's requests in order."""
        everything = [each for sent in inputs.values() for each in sent if not isinstance(each, Request)]
        if messages := [each for each in everything if each.source == "in"]:
            async with self.bus.get_queue_sender("in") as sender:
                await sender.send_messages(
                    [ServiceBusMessage(encode(m.body)[0], message_id=m.message_id) for m in messages]
                )
        if events := [event(each) for each in everything if each.source == "trips"]:
            async with self.runtime.clients.brokers.event_hubs().client("trips") as producer:
                await producer.send_batch(events, partition_key="all")
        await asyncio.gather(*(self.request(name, sent) for name, sent in inputs.items()))

    async def request(self, name, inputs):
        for each in inputs:
            if isinstance(each, Request):
                headers = {"Idempotency-Key": each.idempotency_key}
                async with self.http.post(f"{self.url}/api/{each.path}", json=each.body, headers=headers) as response:
                    self.statuses[name].append(response.status)

    async def observe(self):
        rejected = [(row.message_id, row.reason) async for row in ParkedRows(self.storage).all()]
        dead = {"sub_queue": ServiceBusSubQueue.DEAD_LETTER}
        queues = [self.bus.get_queue_receiver(name, **dead) for name in ("in", "out")]
        for receiver in (*queues, self.bus.get_subscription_receiver("news", "all", **dead)):
            async with receiver:
                rejected += [(each.message_id, each.dead_letter_reason) for each in await receiver.peek_messages(100)]
        observed = {}
        for name in CASES:
            stored = await self.runtime.stores["cases"].find(name, {}, limit=100)
            reasons = [str(reason) for id, reason in rejected if id.startswith(f"{name}:")]
            observed[name] = observation(filter(None, map(business_fields, stored)), reasons, self.statuses[name])
        return observed

    async def settled(self, is_done):
        """Return what is observed once `is_done` accepts it twice in a row, or at the timeout."""
        deadline, before = time.monotonic() + TIMEOUT_SECONDS, None
        while not (is_done(observed := await self.observe()) and observed == before) and time.monotonic() < deadline:
            before = observed
            await asyncio.sleep(1)
        return observed

    async def run(self):
        await self.send({name: list(addressed(name, case.inputs)) for name, case in CASES.items()})
        await self.settled(lambda seen: all(has_started(name, each) for name, each in seen.items()))
        (await self.http.post(f"{self.control}/clock", json={"advance": PAST_THE_WINDOW})).raise_for_status()
        await self.send({name: list(addressed(name, case.later, len(case.inputs))) for name, case in CASES.items()})
        return await self.settled(lambda seen: seen == {name: case.expected for name, case in CASES.items()})


def has_started(name, observed):
    """Return whether a case has done everything that must happen before the broker's clock is advanced."""
    case = CASES[name]
    if case.later:
        return observed["documents"].keys() >= case.documents.keys() - {"last"}
    return name == "a delayed message" or observed == case.expected


def event(message):
    data = EventData(encode(message.body)[0])
    data.message_id = message.message_id
    return data


async def run_table(settings, url):
    async with aclosing(Runtime(app, settings["Values"])) as runtime, aiohttp.ClientSession() as http:
        (control,) = [address for part, address in settings["Controls"].items() if "bus" in part]
        return await Client(runtime, http, url, control).run()


@pytest.fixture(scope="module")
def observed(tmp_path_factory):
    folder = tmp_path_factory.mktemp("edges")
    for file in (APP, ROOT / "host.json"):
        shutil.copy(file, folder)
    with running_dev(folder) as dev:
        url = dev.until("Ready").partition("HTTP ")[2].split()[0]
        settings = json.loads((folder / ".idempotent-consumers/settings.json").read_text())
        return asyncio.run(run_table(settings, url))


@pytest.mark.parametrize("name", CASES)
def test_dev(observed, name):
    assert observed[name] == CASES[name].expected
