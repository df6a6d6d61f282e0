"""The app's functions see the same message on every road: live, redelivered, resubmitted, replayed or in `Harness`.

Each test sends messages with every field set, and the app rejects them all. The messages then take one road, and each
field is compared with what the handler saw live. A difference fails the test unless `ALLOWED` gives its reason.

The brokers and the commands are the real ones of the `hotel` fixture. The tests play the host, with its own encoders.
"""

import asyncio
import base64
import json
import re
from contextlib import suppress
from dataclasses import dataclass, field, fields
from datetime import UTC, datetime
from typing import NamedTuple
from unittest.mock import AsyncMock
from uuid import UUID

import azure.functions as func
import pytest
from azure.eventhub.aio import EventHubConsumerClient
from azure.functions.eventhub import EventHubTriggerConverter
from azure.functions.servicebus import ServiceBusMessageInConverter
from azure.storage.queue import TextBase64DecodePolicy, TextBase64EncodePolicy
from azure.storage.queue.aio import QueueClient
from azure_functions_runtime.bindings.datumdef import Datum

from local.amqp import Section, encode_section
from local.amqp.encode import encode
from local.amqp.values import Symbol, Timestamp, UInt
from local.event_hubs import EventHubs
from local.host.listeners import event_hubs_encoding, sdk_messages, service_bus_encoding
from local.host.worker.convert import to_library
from shared.idempotency import Delivery
from shared.operations.stuck_work.sessions import repair as session_repair
from shared.parking.storage_account import API_VERSION
from shared.testing import Harness
from shared.transports import event_hubs, service_bus, webhooks
from tests.support import amqp_types, event_batches
from tests.support.captured import captured
from tests.support.terminal import WHY
from tests.support.waiting import eventually

from .roads_app import ONCE, app, sightings

APP = "tests.operations.roads_app:app"


class Allowed(NamedTuple):
    """A difference from the live message. Every field but the reason is a regular expression."""

    roads: str
    sources: str
    fields: str
    reason: str
    cases: str = ".*"
    functions: str = ".*"


COPIES = "resubmitted|copy of a copy|repaired|dry run"
REPLAYS = "JSON lines|Capture"
BROKERS = "queue|session|subscription|hub"
TIME = r"enqueued_at|system_properties\[(x-opt-enqueued-time|EnqueuedTimeUtc)\]"
OFFSET = r"system_properties\[(x-opt-offset|Offset|OffsetString)\]"
NUMBER = r"system_properties\[(x-opt-sequence-number|SequenceNumber)\]"
LINKS = (
    r"(application_)?properties\[(idempotency\..*|originalMessageId|originalSource|resubmittedTo|replacesMessageId)\]"
)
WARNED = "The command warns if the key, partition or version reads them."

ALLOWED = [
    Allowed(".*", ".*", "attempt|delivery_count|dequeue_count", "It counts the deliveries of this copy."),
    Allowed("copy of a copy", ".*", r"(application_)?properties\[note\]", "The operator has added it."),
    Allowed(COPIES, ".*", LINKS, "They link the copy to its original."),
    Allowed(
        COPIES,
        BROKERS,
        "legacy|resend_of",
        "A command also asks for the unparsed message's name.",
        functions="identity",
    ),
    Allowed(COPIES, BROKERS, f"{TIME}|{OFFSET}|{NUMBER}", f"The broker sets them anew. {WARNED}"),
    Allowed(COPIES, "hub", r"system_properties\[message-id\]", f"`message_id` has the original's. {WARNED}"),
    Allowed(
        COPIES,
        "hub",
        r"system_properties\[(subject|content-type)\]",
        f"The envelope is not parked. {WARNED}",
        "event.*",
    ),
    Allowed(
        COPIES,
        "hub",
        r"properties\[cloudevents:.*\]",
        "A parked event is sent in binary mode.",
        "event (in the body|batch).*",
    ),
    Allowed(f"{COPIES}|{REPLAYS}|Harness", "hub", r"system_properties\[user-id\]", "The host passes only its length."),
    Allowed(
        COPIES,
        "once-.*",
        "id|sequence_number|.*_time|.*_utc",
        "They are the copy's own. The command checks the key.",
    ),
    Allowed(f"{REPLAYS}|Harness", ".*", r"properties\[(list|array)\]", "Only a broker's message can have lists."),
    Allowed("JSON lines", "hub", "source|message_id|position_enqueued_at", "An entry has no position.", "no id"),
    Allowed(
        "Capture",
        "hub",
        r"properties\[(true|boolean|ulong)\]|system_properties\[.*time\]",
        "Capture lacks these types.",
    ),
    Allowed(
        "Capture",
        "hub",
        r"message_id|system_properties\[message-id\]",
        "How Capture writes it is unconfirmed.",
        "binary id",
    ),
    Allowed("Capture|Harness", "hub", OFFSET, "A key must not use an offset, whose format changes in a failover."),
    Allowed("Harness", "hub", r"system_properties\[PartitionKey\]", "`partition_key` has it."),
    Allowed("Harness", ".*", f"{TIME}|{NUMBER}", "It has its own clock and positions."),
    Allowed(
        "Harness", "queue", r"system_properties\[(to|reply-to.*)\]", "Its `system_properties=` is only for events."
    ),
]

NEVER_SET = {
    "rejection": "None of the app's functions sees a message that has one.",
    "declared_caller": "Only an HTTP request has one, and no command sends a request again.",
    "has_current_marker": "Only an HTTP request's entry in `legacy` has one.",
}


@dataclass
class Case:
    body: bytes = b'{"order": "o1", "cents": 1.10}'
    content_type: str | None = "application/json"
    id: object = None
    properties: dict = field(default_factory=dict)


def attributes(id, prefix=""):
    values = {"specversion": "1.0", "id": id, "source": "/shop", "type": "Sold", "subject": "o1", "tenant": "acme"}
    return {prefix + name: value for name, value in (values | {"rank": 3}).items()}


def event(id):
    return attributes(id) | {"data": {"cents": 100}}


CASES = {
    "plain": Case(id="m1"),
    "binary": Case(b"\x1f\x8b\xff\0", "application/octet-stream", UUID(int=7)),
    "binary id": Case(b"", None, b"\xab\x01"),
    "no id": Case(),
    "reply": Case(id="m2", properties={"originalMessageId": "request-1"}),
    "event in the body": Case(
        json.dumps(event("e1")).encode(), "application/cloudevents+json", "m3", {"ce_tenant": "acme"}
    ),
    "event in AMQP properties": Case(id="m4", properties=attributes("e2", "cloudEvents:")),
    "event in Kafka's properties": Case(id="m5", properties=attributes("e3", "ce_")),
    "event batch": Case(json.dumps([event("e4"), event("e5")]).encode(), "application/cloudevents-batch+json", "m6"),
}
TYPES = {name: value for name, value in amqp_types.ENCODED.items() if name != "string that is not UTF-8"}
"""The local topic refuses that string."""
MOMENT = 1_798_000_000_123
ANNOTATIONS = {
    "x-opt-kafka-key": b"till-4",
    "x-opt-publisher": "gate-2",
    "iothub-connection-device-id": "device-1",
    "iothub-enqueuedtime": Timestamp(MOMENT),
    "dt-subject": "pump",
}


def encoded(name):
    """Encode a case with the AMQP properties that a producer can set, and an application property of each type."""
    case = CASES[name]
    addresses = {"user id": b"u1", "to": "warehouse", "subject": "Packed", "reply to": "answers", "correlation": "c1"}
    content = [case.content_type and Symbol(case.content_type), Symbol("identity")]
    times = [None, Timestamp(MOMENT)]
    groups = [f"session of {name}", UInt(4), "reply-session"]
    section = encode_section(Section.PROPERTIES, [case.id, *addresses.values(), *content, *times, *groups])

    own = {key: encode(value) for key, value in {"case": name, **case.properties}.items()}
    annotations = ANNOTATIONS | {"x-opt-partition-key": f"session of {name}"}
    sections = {"properties": section, "annotations": {Symbol(key): value for key, value in annotations.items()}}
    return amqp_types.message(None, TYPES | own, case.body, **sections)


def triggered(converter, body, metadata):
    """Convert what the host sends to the argument of a function, as the worker does."""
    data = {name: Datum.from_typed_data(to_library(value)) for name, value in metadata.items()}
    return converter.decode(Datum.from_typed_data(to_library(body)), trigger_metadata=data)


class Source:
    """Sends the cases as a producer does, and passes whatever has arrived to the app as the host does."""

    command = "parked"
    cases = tuple(CASES)
    settles = True
    """If false, the messages are delivered again, as after a crash."""

    def __init__(self, hotel, hubs, name):
        self.hotel = hotel
        self.hubs = hubs
        self.name = name
        self.declared = hotel.services.consumers.get(name)

    async def resubmit(self, *options):
        """Return the kinds of risk for which messages were skipped."""
        ran = await self.hotel.cli(self.command, "resubmit", "--all", *options, "--json")
        return [kind for result in ran.json["results"] for kind in result["risks"]]


class Queue(Source):
    command = "dead-letters"

    async def send(self):
        await amqp_types.send(self.hotel.bus.amqp_port, self.name, *map(encoded, self.cases))

    def receivers(self, bus):
        return [bus.get_queue_receiver(self.name)]

    async def deliver(self):
        for receiver in self.receivers(self.hotel.services.service_bus()):
            async with receiver:
                count = 1 if receiver.session else len(self.cases)
                for [received] in [await receiver.receive_messages(1, 30) for _ in range(count)]:
                    await self.process_and_settle(receiver, received)

    async def process_and_settle(self, receiver, received):
        body = service_bus_encoding.body_value(received, "binary")
        metadata = service_bus_encoding.trigger_metadata(received)
        reason = await self.process(triggered(ServiceBusMessageInConverter, body, metadata))

        if not self.settles:
            await receiver.abandon_message(received)
        elif reason:
            await receiver.dead_letter_message(received, reason)
        else:
            await receiver.complete_message(received)

    async def process(self, message):
        """Return the reason for which the message is dead-lettered, if it is."""
        settlement = AsyncMock()
        await service_bus.consume(self.declared, message, settlement)
        assert settlement.dead_letter.call_args.args[1] == "Refused"
        return "Refused"


class Session(Queue):
    cases = ("binary id", "event in Kafka's properties")

    def receivers(self, bus):
        return [bus.get_queue_receiver(self.name, session_id=f"session of {case}") for case in self.cases]


class Subscription(Queue):
    async def send(self):
        await amqp_types.send(self.hotel.bus.amqp_port, "news", *map(encoded, self.cases))

    def receivers(self, bus):
        return [bus.get_subscription_receiver("news", "s")]


class Hub(Source):
    checkpoint = 0

    async def send(self):
        await amqp_types.send(self.hubs.amqp_port, self.name, *map(encoded, self.cases))

    async def deliver(self):
        events = []

        async def keep(_partition, event):
            events.append(event)

        options = {"eventhub_name": self.name, "load_balancing_interval": 0.1}  # Closing waits for one interval.
        async with EventHubConsumerClient.from_connection_string(
            self.hubs.connection_string, "$Default", **options
        ) as client:
            count = (await client.get_partition_properties("0"))["last_enqueued_sequence_number"] + 1
            receiving = asyncio.create_task(client.receive(keep, starting_position="-1"))
            await eventually(lambda: len(events) == count)
        await receiving

        batch = events[self.checkpoint :]
        self.checkpoint = count if self.settles else 0
        body = event_hubs_encoding.body_value(batch, many=True, data_type="binary")
        metadata = event_hubs_encoding.trigger_metadata(batch, {"PartitionId": "0"}, many=True)
        await event_hubs.consume(
            self.declared, triggered(EventHubTriggerConverter, body, metadata), event_batches.context()
        )


class Webhook(Source):
    cases = ("plain", "binary", "event in the body", "event in AMQP properties", "event batch")

    async def send(self):
        for name in self.cases:
            case = CASES[name]
            headers = {"X-Tenant": "acme", "Content-Type": case.content_type}
            if "properties" in name:
                headers |= {header: str(value) for header, value in attributes("e2", "ce-").items()}
            request = func.HttpRequest(
                "POST", f"http://host/api/webhook?case={name}&shop=1&shop=2", headers=headers, body=case.body
            )
            assert (await webhooks.consume(self.declared, request)).status_code == 204

    async def deliver(self):
        """The request, or the command itself, runs the handler."""


class OnceDeadLetters(Queue):
    cases = ("plain", "binary", "binary id")

    async def process(self, message):
        with pytest.raises(TimeoutError):
            await asyncio.to_thread(ONCE[self.name], message)
        return "MaxDeliveryCountExceeded"


class ParkedByOnce(Source):
    async def process(self, message):
        """The function fails, which stops its key and parks the message."""
        with suppress(TimeoutError):
            await asyncio.to_thread(ONCE[self.name], message)

    async def resubmit(self, *options):
        keys = [item["name"] for item in (await self.hotel.cli.json("effects", "list", code=1))["items"]]
        await self.hotel.cli.json("effects", "resolve", *keys, self.name, "--not-done", *WHY)
        return await super().resubmit(*options)


class OnceQueue(ParkedByOnce, Queue):
    command = "parked"
    cases = OnceDeadLetters.cases


class OnceSession(OnceQueue, Session):
    cases = ("plain",)


class OnceStorage(ParkedByOnce):
    cases = ("plain",)

    def queue(self):
        policies = {
            "message_encode_policy": TextBase64EncodePolicy(),
            "message_decode_policy": TextBase64DecodePolicy(),
        }
        connection = self.hotel.cli.settings["AzureWebJobsStorage"]
        return QueueClient.from_connection_string(connection, self.name, api_version=API_VERSION, **policies)

    async def send(self):
        async with self.queue() as queue:
            await queue.create_queue()
            await queue.send_message(CASES["plain"].body.decode())

    async def deliver(self):
        async with self.queue() as queue:
            received = await queue.receive_message()
            await self.process(func.QueueMessage(id=received.id, body=received.content))
            await queue.delete_message(received)


SOURCES = {
    "queue": Queue,
    "session": Session,
    "subscription": Subscription,
    "hub": Hub,
    "webhook": Webhook,
    "once-dead": OnceDeadLetters,
    "once-queue": OnceQueue,
    "once-session": OnceSession,
    "once-storage": OnceStorage,
}


# Each road takes the source and what its handler saw live, by case.


async def redelivered(source, live):
    await source.deliver()


async def dry_run(source, live):
    assert await source.resubmit("--dry-run") == []


async def resubmitted(source, live):
    assert await source.resubmit(*WHY) == []
    await source.deliver()


async def copy_of_a_copy(source, live):
    await resubmitted(source, live)
    sightings.clear()
    await source.resubmit("--property", "note=edited", *WHY)
    await source.deliver()


async def repaired(source, live):
    """No app reads the copies during the repair, so the sessions stay blocked."""
    names = [item["name"] for item in (await source.hotel.cli.json("sessions", "list", code=1))["items"]]
    report = await source.hotel.cli.json("sessions", "repair", *names, *WHY, code=1)
    assert not any(result["risks"] for result in report["results"])
    await source.deliver()


def members(values, mapping):
    """Return the scalar members of one of a message's mappings."""
    found = {name[len(mapping) + 1 : -1]: value for name, value in values.items() if name.startswith(f"{mapping}[")}
    return {name: value for name, value in found.items() if not isinstance(value, list | dict)}


def messages_in(live):
    """Return each case with the values of its message, which the events of a batch share."""
    return {values["properties[case]"]: values for values in live.values()}.items()


def envelope(name, values):
    """Return the fields that an archive, or a test, has for a message."""
    case = CASES[name]
    is_event = bool(values["meaning"])
    is_keyless = values["position_enqueued_at"] is not None
    return {
        "message_id": case.id if is_event or is_keyless else values["message_id"],
        "content_type": case.content_type,
        "subject": "Packed",
        **{key: values[key] for key in ("partition_key", "session_id", "correlation_id")},
        **{key: members(values, key) for key in ("properties", "system_properties")},
    }


async def replay(source, path, content):
    file = source.hotel.cli.file.parent / path
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_bytes(content)
    assert (await source.hotel.cli("replay", source.name, file)).json["rejected"]


async def json_lines(source, live):
    entries = [
        envelope(name, values)
        | {"bodyBase64": base64.b64encode(CASES[name].body).decode(), "enqueuedAt": values["enqueued_at"]}
        for name, values in messages_in(live)
    ]
    await replay(source, "archive.jsonl", "\n".join(map(json.dumps, entries)).encode())


async def capture(source, live):
    """The records follow the published schema. How Capture writes the types that the schema lacks is assumed."""
    events = []
    for name, values in messages_in(live):
        system = {key: value for key, value in members(values, "system_properties").items() if key.islower()}
        for own_field in ("x-opt-sequence-number", "x-opt-offset", "x-opt-enqueued-time"):
            del system[own_field]
        system |= {"x-opt-kafka-key": b"till-4", "iothub-enqueuedtime": MOMENT, "creation-time": MOMENT}
        if isinstance(CASES[name].id, bytes):
            system["message-id"] = CASES[name].id

        properties = members(values, "properties") | {
            "binary": b"\xff\0",
            "true": "True",
            "boolean": "False",
            "ulong": -1,
        }
        time = members(values, "system_properties")["EnqueuedTimeUtc"]
        events.append(event_batches.Sent(body=CASES[name].body, system=system, properties=properties, enqueued_at=time))

    await replay(source, f"hub/0/{datetime.now(UTC):%Y/%m/%d/%H/%M/%S}.avro", captured(events, first=0))


async def in_harness(source, live):
    live.pop("no id")  # Harness would give it an id.
    with Harness(app) as harness:
        for name, values in messages_in(live):
            given = envelope(name, values)
            system = given["system_properties"].items()
            given["system_properties"] = {key: value for key, value in system if key.islower() and source.name == "hub"}
            given["properties"]["binary"] = b"\xff\0"
            await harness.send(source.name, CASES[name].body, **given)


ROADS = {
    "redelivered": (redelivered, ["queue", "hub"]),
    "dry run": (dry_run, ["queue", "hub", "webhook"]),
    "resubmitted": (resubmitted, list(SOURCES)),
    "copy of a copy": (copy_of_a_copy, ["queue", "hub", "once-dead", "once-queue"]),
    "repaired": (repaired, ["session"]),
    "JSON lines": (json_lines, ["queue", "hub"]),
    "Capture": (capture, ["hub"]),
    "Harness": (in_harness, ["queue", "hub"]),
}


@pytest.fixture
async def source(hotel, azurite, monkeypatch, name):
    sdk_messages.keep_encoded()
    monkeypatch.setattr(session_repair, "_MAX_STALL", 0)
    monkeypatch.setenv("AzureWebJobsStorage", azurite)
    async with EventHubs.serving({"eventHubs": {"hub": {"partitionCount": 1, "messageRetention": "P1D"}}}) as hubs:
        hotel.cli.settings["EventHubConnection"] = hubs.connection_string
        yield (source := SOURCES[name](hotel, hubs, name))

    sightings.clear()
    if isinstance(source, OnceStorage):
        async with source.queue() as queue:
            await queue.delete_queue()
    if app._runner:
        await asyncio.to_thread(app._runner.close)
        app._runner = None


async def seen_live(source):
    await source.send()
    await source.deliver()
    live = {seen.case: seen.values for seen in sightings if seen.function == "handler"}
    assert {re.sub(r" [em]\d$", "", case) for case in live} == set(source.cases)
    sightings.clear()
    return live


def is_allowed(road, source, key, seen):
    texts = (road, source, key, seen.case, seen.function)
    return any(
        all(map(re.fullmatch, (row.roads, row.sources, row.fields, row.cases, row.functions), texts)) for row in ALLOWED
    )


@pytest.mark.parametrize(("road", "name"), [(road, name) for road, (_, names) in ROADS.items() for name in names])
async def test_every_field_has_its_live_value(source, road, name):
    source.settles = road != "redelivered"
    live = await seen_live(source)
    take_road, _ = ROADS[road]
    await take_road(source, live)

    last_function = "identity" if road == "dry run" else "handler"
    assert {seen.case for seen in sightings if seen.function == last_function} >= live.keys()

    differences = {}
    for seen in sightings:
        before = live.get(seen.case)
        for key in before | seen.values if before else ():
            values = (repr(before.get(key, "absent")), repr(seen.values.get(key, "absent")))
            if values[0] != values[1] and not is_allowed(road, name, key, seen):
                differences[key] = (seen.case, seen.function, *values)
    assert not differences, "\n".join(f"{key}: {difference}" for key, difference in differences.items())


@pytest.mark.parametrize("name", ["queue"])
async def test_every_field_of_a_delivery_is_set_by_some_message(source):
    """A field that kept its default on every road would be compared in vain."""
    default = Delivery(source="", message_id=None, body=b"")
    unset = {each.name for each in fields(Delivery)}
    source.settles = False
    await seen_live(source)

    others = [Hub(source.hotel, source.hubs, "hub"), Webhook(source.hotel, source.hubs, "webhook")]
    for each in others:
        await each.send()
    for each in (source, *others):
        await each.deliver()

    for seen in sightings:
        for key, value in seen.values.items():
            name = key.partition("[")[0]
            if value and value != getattr(default, name):
                unset.discard(name)
    assert unset == NEVER_SET.keys()
