"""Kills each broker while the real SDK works with it, and compares what was acknowledged with what returns."""

import asyncio
import itertools
import json
import random
import re
import sys
from contextlib import asynccontextmanager, suppress
from datetime import UTC, datetime, timedelta

import pytest
from azure.eventhub import EventData
from azure.eventhub.aio import EventHubConsumerClient, EventHubProducerClient
from azure.servicebus import ServiceBusMessage
from azure.servicebus.aio import ServiceBusClient

from tests.support.dev import ROOT
from tests.support.waiting import eventually

TOPOLOGY = {
    "queues": {"orders": {"maxDeliveryCount": 1000}},
    "topics": {"news": {"subscriptions": {"first": {}, "second": {}}}},
    "eventHubs": {"stock": {"partitionCount": 1, "messageRetention": "P1D"}},
}
KILLS = 4
SECONDS = 120


@asynccontextmanager
async def broker(name, folder):
    """Yield the process and its connection string."""
    (folder / "topology.json").write_text(json.dumps(TOPOLOGY))
    files = ("--topology", folder / "topology.json", "--db", folder / "kept.sqlite")
    command = (sys.executable, "-m", f"local.{name}", "--port", "0", "--control-port", "0", *files)
    process = await asyncio.create_subprocess_exec(*command, cwd=ROOT, stdout=asyncio.subprocess.PIPE)
    try:
        port = re.search(r"amqp=\S+:(\d+)", (await process.stdout.readline()).decode())[1]
        yield (
            process,
            f"Endpoint=sb://localhost:{port};SharedAccessKeyName=a;SharedAccessKey=b;UseDevelopmentEmulator=true",
        )
    finally:
        with suppress(ProcessLookupError):
            process.kill()
        await process.wait()


class Ledger:
    """What the clients have tried, and what the broker has acknowledged."""

    def __init__(self, seed):
        self.draw = random.Random(seed)  # noqa: S311
        self.batches = []
        self.sent = set()
        self.settling = {}
        self.settled = {}
        self._numbers = itertools.count()

    async def keep_sending(self, send, prefix):
        while True:
            batch = [f"{prefix}-{next(self._numbers)}" for _ in range(self.draw.randint(1, 4))]
            self.batches.append(batch)
            await send(batch)
            self.sent.update(batch)

    async def kill_during(self, process, *work, progress):
        goal = progress() + self.draw.randint(5, 30)
        tasks = [asyncio.create_task(each) for each in work]
        try:
            await eventually(lambda: progress() >= goal or [task.result() for task in tasks if task.done()], SECONDS)
            await asyncio.sleep(self.draw.random() / 100)
            process.kill()
            await process.wait()
            await asyncio.sleep(0.2)  # The clients read what the broker has sent.
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)

    def split_batches(self, found):
        return [batch for batch in self.batches if 0 < len(found.intersection(batch)) < len(batch)]


async def send_messages(ledger, sender, prefix, due=None):
    async def send(ids):
        await sender.send_messages([ServiceBusMessage(id, message_id=id, scheduled_enqueue_time_utc=due) for id in ids])

    await ledger.keep_sending(send, prefix)


async def settle_messages(ledger, receiver):
    settlements = {
        "gone": receiver.complete_message,
        "dead": receiver.dead_letter_message,
        "DEFERRED": receiver.defer_message,
        "ACTIVE": receiver.abandon_message,
    }
    async for message in receiver:
        place = ledger.draw.choice(list(settlements))
        ledger.settling.setdefault(message.message_id, set()).add(place)
        await settlements[place](message)
        await receiver.peek_messages(1)  # Its answer shows that the broker has seen the settlement.
        if place != "ACTIVE":
            ledger.settled[message.message_id] = place


async def peek_all(receiver):
    messages = []
    async with receiver:
        while page := await receiver.peek_messages(250):
            messages += page
    assert all(str(message) == message.message_id for message in messages)
    return [(message.message_id, message.state.name) for message in messages]


@pytest.mark.parametrize("seed", [1])
async def test_service_bus_keeps_what_it_has_acknowledged(tmp_path, seed):
    ledger = Ledger(seed)
    tomorrow = datetime.now(UTC) + timedelta(days=1)
    for _ in range(KILLS):
        async with (
            broker("service_bus", tmp_path) as (process, connection),
            ServiceBusClient.from_connection_string(connection, retry_total=0) as client,
        ):
            await ledger.kill_during(
                process,
                send_messages(ledger, client.get_queue_sender("orders"), "now"),
                send_messages(ledger, client.get_queue_sender("orders"), "later", tomorrow),
                send_messages(ledger, client.get_topic_sender("news"), "news"),
                settle_messages(ledger, client.get_queue_receiver("orders")),
                progress=lambda: len(ledger.settled),
            )

    async with (
        broker("service_bus", tmp_path) as (_, connection),
        ServiceBusClient.from_connection_string(connection) as client,
    ):
        found, dead, first, second = await asyncio.gather(
            peek_all(client.get_queue_receiver("orders")),
            peek_all(client.get_queue_receiver("orders", sub_queue="deadletter")),
            peek_all(client.get_subscription_receiver("news", "first")),
            peek_all(client.get_subscription_receiver("news", "second")),
        )

    assert first == second
    found += [*first, *((id, "dead") for id, _ in dead)]
    places = dict(found)
    assert len(places) == len(found)
    assert {id: places.get(id, "gone") for id in ledger.settled} == ledger.settled
    for id in ledger.sent - ledger.settled.keys():
        unsettled = "SCHEDULED" if id.startswith("later") else "ACTIVE"
        assert places.get(id, "gone") in {unsettled, *ledger.settling.get(id, ())}, id
    assert ledger.split_batches({*places, *ledger.settling}) == []


@pytest.mark.parametrize("seed", [1])
async def test_event_hubs_keeps_what_it_has_acknowledged(tmp_path, seed):
    ledger = Ledger(seed)
    for _ in range(KILLS):
        async with (
            broker("event_hubs", tmp_path) as (process, connection),
            EventHubProducerClient.from_connection_string(connection, eventhub_name="stock", retry_total=0) as client,
        ):
            sending = ledger.keep_sending(lambda ids: client.send_batch(list(map(EventData, ids))), "event")
            await ledger.kill_during(process, sending, progress=lambda: len(ledger.sent) // 10)

    events = []

    async def take(_context, event):
        events.append(event)

    async with (
        broker("event_hubs", tmp_path) as (_, connection),
        EventHubConsumerClient.from_connection_string(connection, "$Default", eventhub_name="stock") as consumer,
    ):
        count = (await consumer.get_partition_properties("0"))["last_enqueued_sequence_number"] + 1
        receiving = asyncio.create_task(consumer.receive(take, partition_id="0", starting_position="-1"))
        await eventually(lambda: len(events) >= count, SECONDS)
        receiving.cancel()
        await asyncio.gather(receiving, return_exceptions=True)

    found = [event.body_as_str() for event in events]
    assert [event.sequence_number for event in events] == list(range(count))
    assert found == [id for batch in ledger.batches for id in batch if id in ledger.sent or id in found]
    assert ledger.split_batches(set(found)) == []
