"""Runs the identities of docs/once.md, and the batch example, against the triggers' real arguments."""

import json
import logging
import re
from uuid import uuid4

import azure.functions as func
import pytest
from azure.functions.kafka import KafkaTriggerConverter
from azure.functions.meta import Datum
from azure.storage.blob import ContainerClient

from shared.app import IdempotentApp
from shared.app.once.triggers import bindings_of
from shared.parking.storage_account import API_VERSION
from shared.testing import Harness
from tests.app.once.triggers import TRIGGERS, blob
from tests.operations.conftest import azurite  # noqa: F401

from .grid_events import EVENT_SCHEMAS, grid_event
from .pages import load, path_of

GUIDE = path_of("once.md").read_text()
ROWS = re.findall(r"^\| (.+) \| `(lambda .+)` \|$", re.sub(r"\[([\w ]+)\]\([\w.#-]+\)", r"\1", GUIDE), re.MULTILINE)
IDENTITIES = {trigger: source for triggers, source in ROWS for trigger in triggers.split(", ")}
[IMPORTS] = re.findall(r"(?s)```py\n([^`]*)```\n\n\| Trigger ", GUIDE)
STREAM, CLIENT = "Blob as `func.InputStream`", "Blob as `BlobClient`"


def kafka_event(id):
    """Unless the data type is binary, the extension wraps the value in a JSON object."""
    event = {"Offset": 1, "Partition": 0, "Topic": "invoices", "Value": json.dumps({"invoiceId": id})}
    return KafkaTriggerConverter.decode(Datum(json.dumps(event), "string"), trigger_metadata={})


MESSAGES = {name: each.message for name, each in TRIGGERS.items() if name != "Blob"}
MESSAGES |= {STREAM: blob, 'Kafka with `data_type="binary"`': MESSAGES["Kafka"], "Kafka": kafka_event}


def imported():
    names = {}
    exec(IMPORTS, names)  # noqa: S102
    return names


async def runs_for(source, messages):
    names = imported()
    app, runs = IdempotentApp(), []
    identity = eval(source, names)  # noqa: S307
    protect = app.once("work", identity=identity, fingerprint="content", in_doubt="repeat")
    work = protect(lambda message: runs.append(message))
    harness = Harness(app)
    for message in messages:
        await harness.call(work, message)
    assert harness.rejected() == []
    return runs


@pytest.mark.parametrize("trigger", sorted((IDENTITIES.keys() | MESSAGES.keys()) - {CLIENT, "Timer"}))
async def test_each_identity_skips_a_copy_and_runs_the_next_message(trigger):
    first, copy, following = map(MESSAGES[trigger], "aab")
    runs = await runs_for(IDENTITIES[trigger], [first, copy, following])
    assert list(map(id, runs)) == [id(first), id(following)]


@pytest.mark.parametrize("schema", EVENT_SCHEMAS)
async def test_events_with_one_id_are_copies_only_if_they_have_one_source(schema):
    events = [grid_event(schema, source) for source in ("/orders", "/invoices", "/orders")]
    assert await runs_for(IDENTITIES["Event Grid"], events) == events[:2]


async def test_a_blob_client_runs_once_for_each_upload(azurite):  # noqa: F811
    def deliveries(container):
        for _ in range(2):
            client = container.upload_blob("a.csv", b"same", overwrite=True)
            yield from (client, client)

    with ContainerClient.from_connection_string(azurite, uuid4().hex, api_version=API_VERSION) as container:
        container.create_container()
        assert len(await runs_for(IDENTITIES[CLIENT], deliveries(container))) == 2


async def test_a_blob_runs_for_each_upload_also_within_one_second_or_with_restored_content():
    uploads = [blob("07:00:00", b"first"), blob("07:00:00", b"second"), blob("07:00:01", b"first")]
    runs = await runs_for(IDENTITIES[STREAM], uploads)
    assert [each.read() for each in runs] == [b"first", b"second", b"first"]


async def test_the_fallback_runs_every_message_without_an_id():
    [fallback] = re.findall(r"`(\.get\(.+?uuid4\(\))`", GUIDE)
    source = IDENTITIES["Service Bus"].replace('["invoiceId"]', fallback)
    assert len(await runs_for(source, map(TRIGGERS["Service Bus"].message, [None, None, "a", "a"]))) == 3


async def test_the_batch_example_continues_after_a_parked_event(caplog):
    caplog.set_level(logging.INFO)
    page = load("examples/once_batches.py")
    bodies = [b"{}", b'{"id": "s"}']
    await Harness(page.app).call(page.read_batch, [func.EventHubEvent(body=each) for each in bodies])
    assert re.findall(r"Saved (\w+)", caplog.text) == ["s"]


def test_the_batch_example_names_its_hub_and_its_connection():
    functions = load("examples/once_batches.py").app.get_functions()
    bindings = [each for function in functions for each in bindings_of(function).values()]
    assert ("readings", "EventHubConnection") in {(b.get("eventHubName"), b.get("connection")) for b in bindings}
