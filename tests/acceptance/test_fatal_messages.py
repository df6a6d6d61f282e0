"""Runs an app whose handler really kills or hangs the Functions worker for one message."""

import asyncio
import json
import re
import shutil
from contextlib import asynccontextmanager
from pathlib import Path

from azure.cosmos.aio import CosmosClient
from azure.data.tables.aio import TableServiceClient
from azure.eventhub import EventData
from azure.eventhub.aio import EventHubProducerClient
from azure.servicebus import ServiceBusMessage, ServiceBusSubQueue
from azure.servicebus.aio import ServiceBusClient

from local.stack import Stack
from tests.support.terminal import run_in

ROOT = Path(__file__).parents[2]
APP = """
import asyncio, os, signal, sys
from idempotent_consumers import Holding, UnitOfWork
from idempotent_consumers.app import IdempotentApp

app = IdempotentApp(database="photos")
albums = app.container("albums", partition_key="/album")


@app.{source}, container=albums, partition="album")
async def add_photo(message: dict, work: UnitOfWork) -> None:
    if message["does"] == "hang":
        await asyncio.Event().wait()
    total = await work.get("total") or {{"id": "total", "photos": 0}}
    if message["does"] == "kill":
        await asyncio.sleep(0.2)
        os.kill(os.getpid(), signal.SIGKILL)
    if message["does"] == "exit":
        sys.exit(0)
    await asyncio.sleep(0.4)
    work.upsert(total | {{"photos": total["photos"] + 1}})
"""
SKIP_HANGS = """
import time
from shared.idempotency import SystemClock
from shared.idempotency.handlers.time_limit import TimeLimit

schedule, skipped = TimeLimit._schedule, []
SystemClock.monotonic = lambda _: time.monotonic() + sum(skipped)


def schedule_or_skip(limit, elapsed, next_report):
    if b"hang" in limit._state.delivery.body:
        due = min(next_report, limit._limit)
        skipped.append(due - elapsed)
        elapsed = due
    schedule(limit, elapsed, next_report)


TimeLimit._schedule = schedule_or_skip
"""
"""Moves the library's clock in the worker to the time limit of a handler that hangs. The host's clock does not move."""
SOURCES = {
    "queue": 'on_queue("photos"',
    "subscription": 'on_subscription("photos", "albums"',
    "session": 'on_queue("photos", sessions=True',
    "hub": 'on_event_hub("photos"',
}


@asynccontextmanager
async def running(folder, source, preparation="", **settings):
    """Start the app with ten deliveries for each message."""
    folder.mkdir()
    app = APP.format(source=source)
    (folder / "function_app.py").write_text(app)
    shutil.copy(ROOT / "host.json", folder)
    settings |= {"PYTHONPATH": str(ROOT)}
    assert run_in(folder, "topology", settings=settings).code == 0
    (folder / "function_app.py").write_text(app + preparation)  # only for the worker, not for the test's process
    topology = folder / "topology.json"
    topology.write_text(topology.read_text().replace('"maxDeliveryCount": 100', '"maxDeliveryCount": 10'))
    async with Stack.running(
        app_dir=folder, settings=settings, azurite=True, topology=topology, logs=folder / "logs"
    ) as stack:
        yield stack


async def send(stack, kind, actions):
    bodies = {f"m{n}": json.dumps({"album": f"m{n}", "does": does}) for n, does in enumerate(actions)}
    if kind == "hub":
        events = [EventData(body) for body in bodies.values()]
        for event, id in zip(events, bodies, strict=True):
            event.message_id = id
        connection = stack.event_hubs.connection_string
        async with EventHubProducerClient.from_connection_string(connection, eventhub_name="photos") as hub:
            await hub.send_batch(events, partition_id="0")
        return
    messages = [
        ServiceBusMessage(body, message_id=id, session_id=id if kind == "session" else None)
        for id, body in bodies.items()
    ]
    async with ServiceBusClient.from_connection_string(stack.service_bus.connection_string) as bus:
        sender = bus.get_topic_sender("photos") if kind == "subscription" else bus.get_queue_sender("photos")
        await sender.send_messages(messages)


async def rejected(stack, kind):
    """Return the description of each dead letter or parked event, by message id."""
    if kind == "hub":
        async with TableServiceClient.from_connection_string(
            stack.services.settings()["AzureWebJobsStorage"]
        ) as tables:
            names = [table.name async for table in tables.list_tables() if "Parked" in table.name]
            rows = [row for name in names async for row in tables.get_table_client(name).list_entities()]
        return {row["MessageId"]: row["Description"] for row in rows}
    async with ServiceBusClient.from_connection_string(stack.service_bus.connection_string) as bus:
        dead = {"sub_queue": ServiceBusSubQueue.DEAD_LETTER}
        if kind == "subscription":
            receiver = bus.get_subscription_receiver("photos", "albums", **dead)
        else:
            receiver = bus.get_queue_receiver("photos", **dead)
        return {each.message_id: each.dead_letter_error_description for each in await receiver.peek_messages(20)}


async def photos(stack):
    async with CosmosClient.from_connection_string(stack.cosmos.connection_string) as cosmos:
        items = cosmos.get_database_client("photos").get_container_client("albums").read_all_items()
        return {each["album"]: each["photos"] async for each in items if each["id"] == "total"}


async def until_settled(stack, kind, count):
    """Wait until each message is applied or rejected. Return the totals, the rejections and the number of crashes."""
    async with asyncio.timeout(400):
        while len(totals := await photos(stack)) + len(rejections := await rejected(stack, kind)) < count:
            for _ in range(10):
                assert (await stack.host.status()).worker_starts <= 11, kind
                await asyncio.sleep(0.3)
    return totals, rejections, (await stack.host.status()).worker_starts - 1


async def test_a_message_that_kills_the_worker_is_rejected_alone(tmp_path):
    """The four sources run at the same time, because each mostly waits."""

    async def check(kind):
        async with running(tmp_path / kind, SOURCES[kind]) as stack:
            await send(stack, kind, ["kill" if n == 3 else "add" for n in range(16)])
            totals, rejections, crashes = await until_settled(stack, kind, 16)
        assert totals == {f"m{n}": 1 for n in range(16) if n != 3}, kind
        assert rejections["m3"].startswith("Three workers ended while this message was running"), kind
        assert 3 <= crashes <= 5, kind

    async with asyncio.TaskGroup() as group:
        for kind in SOURCES:
            group.create_task(check(kind))


async def test_a_handler_that_hangs_or_exits_fails_before_the_host_kills_the_worker(tmp_path):
    source = SOURCES["hub"] + ", holding=Holding(seconds=0, tries=2)"
    async with running(
        tmp_path / "hub", source, SKIP_HANGS, AzureFunctionsJobHost__functionTimeout="00:10:00"
    ) as stack:
        await send(stack, "hub", ["hang", "exit", "add"])
        totals, rejections, crashes = await until_settled(stack, "hub", 3)
    assert (totals, crashes) == ({"m2": 1}, 0)
    assert "HandlerTimeout in function_app.add_photo, line" in rejections["m0"]
    assert "RuntimeError in function_app.add_photo, line" in rejections["m1"]
    log = (tmp_path / "hub/logs/host.log").read_text()
    limits = re.findall(r"cancelled after ([\d.]+) s. It was waiting in function_app.add_photo, line", log)
    assert 300 <= max(map(float, limits)) <= 590
