"""A `once` function sends a job's next step to its own queue, through the host, which rewrites the message."""

import base64
import json
import math
from collections import Counter
from unittest.mock import patch

import aiohttp
import pytest
import pytest_asyncio
from azure.servicebus import ServiceBusMessage
from azure.servicebus.aio import ServiceBusClient
from azure.storage.queue.aio import QueueClient

from local.host.host import FunctionsHost
from local.host.outputs import OutputWriter
from local.stack.service_bus import start_service_bus
from tests.support.host_stage import HostStage, recording_settings, with_session
from tests.support.waiting import eventually

pytestmark = pytest.mark.asyncio(loop_scope="module")

APP = """
import json

import azure.functions as func
from idempotent_consumers.app import IdempotentApp
from tests.support.recording import record

app = IdempotentApp()


def identity(message):
    step = json.loads(message.get_body())
    return (step["job"], step["number"]) if step["has_own_id"] else step["job"]


def run(queue, message):
    step = json.loads(message.get_body())
    record(queue=queue, job=step["job"], number=step["number"])
    if step["number"] == 3:
        return "[]"
    following = step | {"number": step["number"] + 1, "value": json.loads(bytes.fromhex(step["value_in_hex"]))}
    return json.dumps([following] if step["is_array"] else following)


@app.queue_trigger("message", "steps", "AzureWebJobsStorage")
@app.queue_output("$return", "steps", "AzureWebJobsStorage")
@app.once("storage-steps", identity=identity, in_doubt="repeat")
def on_storage(message: func.QueueMessage) -> str:
    return run("Storage", message)


@app.service_bus_queue_trigger("message", "Bus", "steps")
@app.service_bus_queue_output("following", "Bus", "steps")
@app.once("bus-steps", identity=identity, in_doubt="repeat")
def on_bus(message: func.ServiceBusMessage, following: func.Out[str]) -> None:
    following.set(run("Service Bus", message))
"""
HOST_JSON = {"version": "2.0", "extensions": {"queues": {"maxPollingInterval": "00:00:00.1"}}}
QUEUE = {
    "lockDuration": "PT1M",
    "maxDeliveryCount": 10,
    "defaultMessageTimeToLive": "P7D",
    "duplicateDetectionHistoryTimeWindow": "PT10M",
    "deadLetterResubmissionAllowance": "P14D",
}
TIMES = ["2026-01-31T12:00:00.120000+00:00", "2026-01-31T12:00:01+01:00", "2026-01-31T12:00:00.500"]
RARE_VALUES = [math.nan, math.inf, "/Date(1769860800000)/", "0001-01-01T00:00:00+01:00", "\ud83d"]
FAILING = "its output fails once"


def first_step(name, value, *, has_own_id=False, is_array=False):
    """The host cannot rewrite the value in hexadecimal, so each step sends the original again."""
    value_in_hex = json.dumps(value).encode().hex()
    return {"job": name, "number": 1, "has_own_id": has_own_id, "is_array": is_array, "value_in_hex": value_in_hex}


COPIED = [
    first_step("own id", TIMES + RARE_VALUES, has_own_id=True),
    first_step("same id", TIMES),
    first_step("same id, in an array", TIMES, is_array=True),
]
"""These are sent twice. A copy of the others would repeat the failed output, and so hide a fault in the redelivery."""
SINGLE = [
    first_step(f"own id, and {FAILING}", TIMES + RARE_VALUES, has_own_id=True),
    first_step(f"same id, and {FAILING}", TIMES),
]


def failing_once(failures):
    """Make the first write of each step of the failing jobs raise, and count those failures by function."""
    write = OutputWriter._write
    tried = set()

    async def write_or_fail(writer, function, binding, output):
        if FAILING in output.string and (function, output.string) not in tried:
            tried.add((function, output.string))
            failures[function] += 1
            raise ConnectionResetError
        return await write(writer, function, binding, output)

    return patch.object(OutputWriter, "_write", write_or_fail)


@pytest_asyncio.fixture(scope="module", loop_scope="session")
async def steps_broker(launcher, tmp_path_factory):
    topology = tmp_path_factory.mktemp("steps-broker") / "topology.json"
    topology.write_text(json.dumps({"queues": {"steps": QUEUE}, "database": "unused", "containers": {}}))
    return await start_service_bus(launcher, 0, 0, topology)


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def finished(steps_broker, storage, tmp_path_factory):
    """Run every job on both queues until they are empty. Return the app's records."""
    folder = tmp_path_factory.mktemp("steps")
    (folder / "function_app.py").write_text(APP)
    (folder / "host.json").write_text(json.dumps(HOST_JSON))
    seen = folder / "seen.jsonl"
    settings = {"AzureWebJobsStorage": storage, "Bus": steps_broker.connection_string, **recording_settings(seen)}
    bodies = [json.dumps(step).encode() for step in COPIED * 2 + SINGLE]
    failures = Counter()

    async with (
        QueueClient.from_connection_string(storage, "steps") as queue,
        ServiceBusClient.from_connection_string(steps_broker.connection_string) as bus,
        bus.get_queue_sender("steps") as sender,
        aiohttp.ClientSession() as session,
    ):
        await queue.create_queue()
        for body in bodies:
            await queue.send_message(base64.b64encode(body).decode())
            await sender.send_messages(ServiceBusMessage(body))

        async def are_empty():
            stored = await queue.get_queue_properties()
            counts = (await with_session(steps_broker, session).statistics())["steps"]
            return stored.approximate_message_count == counts.active == counts.locked == 0

        with failing_once(failures):
            async with FunctionsHost.running(folder, settings) as host:
                await eventually(are_empty, 120)

    assert failures == {"on_storage": 4, "on_bus": 4}
    return HostStage(host, seen)


@pytest.mark.parametrize("queue", ["Storage", "Service Bus"])
@pytest.mark.parametrize("job", [step["job"] for step in COPIED + SINGLE])
async def test_each_step_runs_once(finished, queue, job):
    assert [run["number"] for run in finished.records(queue=queue, job=job)] == [1, 2, 3]
