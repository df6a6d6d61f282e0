"""A resubmitted message finishes its original's key, so that the producer's next copy is a duplicate."""

import asyncio
import json
import shlex
from collections import Counter
from dataclasses import dataclass
from datetime import UTC, datetime
from itertools import product
from types import SimpleNamespace
from uuid import UUID

import pytest
from azure.data.tables.aio import TableClient
from azure.functions.servicebus import ServiceBusMessage as Triggered
from azure.servicebus import ServiceBusMessage

from local.event_hubs import EventHubs
from shared.app import IdempotentApp, Topology
from shared.app.once.frameworks import is_from
from shared.app.once.resubmitted import COPY_OF
from shared.idempotency import Refused, UnitOfWork
from shared.operations.risks import RiskKind, accepting
from shared.parking.storage_account import TABLE
from tests.support import routes
from tests.support.terminal import WHY, with_reason

APP = f"{__name__}:app"
ID = "7b1d6f0e-3c52-4a8e-9d41-0f6a2b9c5e11"
BODY = {"tenant": "acme", "refund": "r1", "cents": 5}
OTHER_BODY = BODY | {"cents": 6}
OTHER_KEY = "It may run under another key"

IDENTITIES = {
    "id": lambda id, body: id,
    "field": lambda id, body: body["refund"],
    "tuple": lambda id, body: (body["tenant"], id),
    "prefix": lambda id, body: f"refund:{id}",
}
REASONS = ("Uncertain", "Unaccounted", "Malformed", "NoStableKey")


@dataclass(frozen=True)
class Guard:
    """A `once` function whose resubmitted message must run, although it may not be able to keep its key."""

    identity: object = lambda message: message.message_id
    first: object = lambda message: None
    """What the function does before its work. If that returns true, the function skips the message."""
    fault: str = "Uncertain"
    id: str = ID
    warning: str = ""
    keeps_key: bool = True


def body_of(message):
    return json.loads(message.get_body())


def by_field(message):
    return body_of(message)["refund"]


def parse_id(message):
    UUID(message.message_id)


def forward(message):
    world.forwarded.append(message.application_properties)


GUARDS = {
    "placeholder": Guard(id="00000000-0000-0000-0000-000000000000", fault="", keeps_key=False),
    "identity-parses-id": Guard(identity=lambda message: (body_of(message)["tenant"], UUID(message.message_id))),
    "function-parses-id": Guard(first=parse_id),
    "function-parses-unused-id": Guard(identity=by_field, first=parse_id),
    "skips-resubmitted": Guard(first=lambda message: message.message_id.startswith("resubmitted-")),
    "forwards": Guard(first=forward),
    "metadata": Guard(identity=lambda message: message.metadata["MessageId"], warning=OTHER_KEY),
}
DETECTING = ("hashes-id", *(f"{name}-detecting" for name in IDENTITIES))

app = IdempotentApp(
    database="shop",
    topology=Topology.from_json(
        {
            "queues": {f"once-{name}": {"duplicateDetectionHistoryTimeWindow": None} for name in (*IDENTITIES, *GUARDS)}
            | {f"queue-{name}": {"duplicateDetectionHistoryTimeWindow": None} for name in IDENTITIES}
            | {f"once-{name}": {"duplicateDetectionHistoryTimeWindow": "PT10M"} for name in DETECTING}
            | {"once-sessions": {"requiresSession": True}, "once-text": {}, "once-text-id": {}, "once-sdk": {}}
        }
    ),
)
refunds = app.container("refunds", partition_key="/tenant")
world = SimpleNamespace()
"""`fault` selects how messages fail, and `runs` counts the work that is done without one."""
ONCE = {}


def declare_consumers(name, identity):
    async def refund(message: dict, work: UnitOfWork) -> None:
        if world.fault:
            raise Refused("Not yet.")
        total = await work.get("total") or {"id": "total", "count": 0}
        work.upsert(total | {"count": total["count"] + 1})

    options = {"container": refunds, "partition": "tenant"}
    options["identity"] = lambda delivery: identity(delivery.message_id, json.loads(delivery.body))
    for kind, declare in {"queue": app.on_queue, "hub": app.on_event_hub, "webhook": app.on_webhook}.items():
        declare(f"{kind}-{name}", name=f"{kind}-{name}", function_name=f"{kind}_{name}", **options)(refund)


def declare_once(name, identity, first=Guard.first, trigger=None):
    def fingerprint(message):
        if world.fault == "Malformed":
            raise ValueError
        if name == "hashes-id":
            return message.message_id
        return message.get_body() if name.startswith(tuple(IDENTITIES)) else b""

    def refund(message):
        if world.fault == "Uncertain":
            raise TimeoutError
        if world.fault == "Unaccounted":
            return bytes(300_000)  # This is too large to record.
        if not first(message):
            world.runs[name] += 1
        return b"receipt"

    def identify(message):
        return None if world.fault == "NoStableKey" else identity(message)

    refund.__name__ = f"once_{name}".replace("-", "_")
    trigger = trigger or app.service_bus_queue_trigger(
        "message", "ServiceBusConnection", f"once-{name}", data_type="binary"
    )
    once = app.once(
        f"once-{name}", identity=identify, fingerprint=fingerprint, in_doubt="stop_on_error", outputs="repeat"
    )
    ONCE[name] = trigger(app.blob_output("$return", "receipts/a", "AzureWebJobsStorage")(once(refund)))


for name, identity in IDENTITIES.items():
    declare_consumers(name, identity)
    for function in (name, f"{name}-detecting"):
        declare_once(function, lambda message, identity=identity: identity(message.message_id, body_of(message)))
for name, guard in GUARDS.items():
    declare_once(name, guard.identity, guard.first)
for name, has_sessions in {"sessions": True, "text": False}.items():
    trigger = app.service_bus_queue_trigger(
        "message", "ServiceBusConnection", f"once-{name}", is_sessions_enabled=has_sessions
    )
    declare_once(name, by_field, trigger=trigger)
declare_once(
    "text-id", Guard.identity, trigger=app.service_bus_queue_trigger("message", "ServiceBusConnection", "once-text-id")
)
declare_once("hashes-id", by_field)
declare_once("sdk", lambda message: message.message_id)
app.get_functions()


@pytest.fixture(autouse=True)
async def _new_world(azurite, monkeypatch):
    monkeypatch.setenv("AzureWebJobsStorage", azurite)
    vars(world).update(fault="", runs=Counter(), forwarded=[])
    yield
    if app._runner:
        await asyncio.to_thread(app._runner.close)
        app._runner = None


ANYWAY = accepting(RiskKind)


def risks_in(report):
    return " ".join(result["detail"] for result in report["results"] if result["risks"])


class Refunds:
    """Adds this app's message, and the operator's steps, to a route."""

    async def send(self, body=BODY, id=ID, **fields):
        await super().send(body, id, **fields)

    async def work(self):
        total = await self.hotel.services.runtime.stores["refunds"].read("acme", "total")
        return total.body["count"] if total else 0

    async def resubmit(self, *options):
        """End the fault, resubmit every failed message, and return the details of those that had a risk."""
        world.fault = ""
        names = [message["name"] for message in await self.failed()]
        report = await self.hotel.cli.json(self.command, "resubmit", *names, *options, *ANYWAY, *WHY)
        await self.drain()
        return risks_in(report)


class Queue(Refunds, routes.Queue):
    pass


class Webhook(Refunds, routes.Webhook):
    pass


class Hub(Refunds, routes.Hub):
    pass


class OnceQueue(Refunds, routes.OnceQueue):
    def __init__(self, hotel, name):
        super().__init__(hotel, name, ONCE[name.removeprefix("once-")], crashes=lambda: world.fault == "Crash")

    async def work(self):
        return world.runs[self.name.removeprefix("once-")]


class DetectingQueue(OnceQueue):
    """A queue with duplicate detection. Its producer sends each copy after the detection window."""

    def __init__(self, hotel, name):
        super().__init__(hotel, f"{name}-detecting")

    async def send(self):
        self.hotel.bus.advance(601)
        await super().send()


class Parked(OnceQueue):
    command = "parked"

    async def free_key(self):
        """Run the command with which the advice frees the key, if the key is stopped or lacks its output."""
        status = await self.hotel.cli.json("status", code=1)
        for group in status["groups"]:
            words = group["next_step"].get("otherwise", {}).get("arguments", ())
            if "--not-done" in words:
                await self.hotel.cli.json(*words[:-1], WHY[1])


@pytest.mark.parametrize("identity", IDENTITIES)
@pytest.mark.parametrize(
    ("route", "kind", "fault"),
    [
        (Queue, "queue", "Refused"),
        (Hub, "hub", "Refused"),
        (Webhook, "webhook", "Refused"),
        (OnceQueue, "once", "Crash"),
        (DetectingQueue, "once", "Crash"),
    ],
    ids=[
        "dead letter",
        "parked event",
        "parked webhook event",
        "dead letter of a once function",
        "the same with duplicate detection",
    ],
)
async def test_two_failed_copies_and_the_next_copy_run_once(hotel, route, kind, fault, identity):
    name = f"{kind}-{identity}"
    source = route(hotel, name)
    world.fault = fault
    await source.send()
    await source.send()
    assert (await source.work(), len(await source.failed())) == (0, 1 if route is Webhook else 2)

    async with EventHubs.serving({"eventHubs": {name: {"partitionCount": 1, "messageRetention": "P1D"}}}) as hubs:
        hotel.cli.settings["EventHubConnection"] = hubs.connection_string
        assert await source.resubmit() == ""
    assert await source.work() == 1

    await source.send()
    assert await source.work() == 1
    assert await source.failed() == []


@pytest.mark.parametrize("name", ["id-detecting", "hashes-id"])
async def test_a_dead_letter_whose_key_is_finished_is_sent_and_does_not_run_again(hotel, name):
    source = OnceQueue(hotel, f"once-{name}")
    world.fault = "Crash"
    await source.send()
    hotel.bus.advance(601)
    await source.send()
    world.fault = ""

    first, second = [message["name"] for message in await source.failed()]
    await hotel.cli.json("dead-letters", "resubmit", first, *WHY)
    await source.drain()
    report = await hotel.cli.json("dead-letters", "resubmit", second, *WHY)
    await source.drain()
    assert "Its key is finished" in report["results"][0]["detail"]
    assert risks_in(report) == ""
    assert (await source.work(), await Parked(hotel, source.name).failed()) == (1, [])


@pytest.mark.parametrize(("reason", "identity", "row"), list(product(REASONS, IDENTITIES, ("new", "earlier"))))
async def test_two_parked_copies_and_the_next_copy_run_once_unless_a_risk_says_otherwise(
    hotel, monkeypatch, reason, identity, row
):
    source = Parked(hotel, f"once-{identity}")
    world.fault = reason
    with monkeypatch.context() as patch:
        if row == "earlier":  # Version 0.11.0 did not store the id.
            patch.setattr("shared.app.once.messages.original_id", lambda *_: None)
        for _ in range(3 if reason == "Unaccounted" else 2):
            await source.send()
    assert [message["reason"] for message in await source.failed()] == [reason] * 2

    await source.free_key()
    warnings = await source.resubmit()
    work_of_copies = await source.work()
    await source.send()

    if row == "earlier" and identity in ("tuple", "prefix") and reason != "NoStableKey":
        assert OTHER_KEY in warnings
        assert work_of_copies == 2
    else:
        assert (work_of_copies, await source.work()) == (1, 1)
        assert warnings == ""
    assert await source.failed() == []


@pytest.mark.parametrize("name", GUARDS)
async def test_the_copy_runs_and_is_not_parked_again(hotel, name):
    guard, source = GUARDS[name], Parked(hotel, f"once-{name}")
    world.fault = guard.fault
    await source.send(id=guard.id)
    work_before = await source.work()
    await source.free_key()

    warnings = await source.resubmit()
    assert await source.work() == work_before + 1
    assert await source.failed() == []
    assert guard.warning in warnings
    assert (OTHER_KEY in warnings) == bool(guard.warning)

    if guard.keeps_key:
        hotel.bus.advance(601)
        await source.send()
        assert await source.work() == work_before + 1


async def test_an_edit_is_not_blamed_for_what_the_command_cannot_imitate(hotel, tmp_path):
    source = Parked(hotel, "once-metadata")
    world.fault = "Malformed"
    await source.send()

    (file := tmp_path / "body.json").write_text(json.dumps(OTHER_BODY))
    await source.resubmit("--body", file)
    assert (await source.work(), await source.failed()) == (1, [])


async def test_messages_that_inherit_a_copys_properties_have_their_own_keys(hotel):
    source, receiver = Parked(hotel, "once-forwards"), Parked(hotel, "once-id")
    world.fault = "Uncertain"
    await source.send()
    await source.free_key()
    await source.resubmit()
    [properties] = world.forwarded

    consumer = Queue(hotel, "queue-id")
    for target, id in product((receiver, consumer), ("line-1", "line-2")):
        await target.send(id=id, application_properties=properties)
    assert (await receiver.work(), await consumer.work()) == (2, 2)


@pytest.mark.parametrize(
    ("name", "second_fault"), [("tuple", "Uncertain"), ("tuple", "Crash"), ("tuple-detecting", "Crash")]
)
async def test_a_copy_that_fails_too_still_finishes_the_original_key(hotel, name, second_fault):
    source = Parked(hotel, f"once-{name}")
    world.fault = "Uncertain"
    await source.send()
    await source.free_key()
    await hotel.cli.json("parked", "resubmit", "--all", *WHY)

    world.fault = second_fault
    await source.drain()
    await source.free_key()
    await (source if second_fault == "Uncertain" else OnceQueue(hotel, source.name)).resubmit()
    assert await source.work() == 1

    hotel.bus.advance(601)
    await source.send()
    assert await source.work() == 1


async def test_a_correction_does_not_run_beside_the_producers_until_they_have_been_compared(hotel, tmp_path):
    source = Parked(hotel, "once-id")
    world.fault = "Malformed"
    await source.send()
    world.fault = ""
    await source.send(OTHER_BODY)

    (file := tmp_path / "body.json").write_text(json.dumps(BODY | {"cents": 7}))
    [parked] = await source.failed()
    resubmit = ("parked", "resubmit", parked["name"], "--body", file, *WHY)
    for options, outcome in [((), "It would be parked"), (("--new-id", "other"), OTHER_KEY)]:
        [result] = (await hotel.cli.json(*resubmit, *options, code=1))["results"]
        assert outcome in result["detail"]

    assert "is applied as well" in await source.resubmit("--body", file, "--new-id", "other")
    assert (await source.work(), await source.failed()) == (2, [])


ADDRESSES = {"to": "desk", "reply_to": "answers", "reply_to_session_id": "caller-4"}


async def park(name, body=BODY, **fields):
    """Let a function park a message for which the host has passed these fields."""
    fields |= {"application_properties": {}, "user_properties": {}, "enqueued_time_utc": datetime.now(UTC)}
    world.fault = "Malformed"
    await asyncio.to_thread(ONCE[name], Triggered(body=json.dumps(body).encode(), message_id=ID, **fields))
    world.fault = ""


async def rewrite_rows_as_0_12(azurite):
    async with TableClient.from_connection_string(azurite, TABLE) as table:
        async for row in table.list_entities():
            message = json.loads(row["Message"]) | {"systemProperties": {}}
            del message["sessionId"]
            await table.update_entity(row | {"Version": 4, "Message": json.dumps(message)})


async def test_a_copy_returns_to_its_session_with_its_addresses(hotel):
    await park("sessions", session_id="order-17", **ADDRESSES)
    await hotel.cli.json("parked", "resubmit", "--all", *WHY)

    [copy] = await hotel.queued("once-sessions", session_id="order-17")
    assert {name: getattr(copy, name) for name in ADDRESSES} == ADDRESSES


async def test_a_copy_that_the_broker_would_refuse_stays_parked(hotel):
    await park("sessions", session_id="order-17")
    report = await hotel.cli.json("parked", "resubmit", "--all", "--partition-key", "x" * 129, *WHY, code=1)

    assert "The broker would refuse" in report["results"][0]["detail"]
    assert len(await Parked(hotel, "once-sessions").failed()) == 1


@pytest.mark.parametrize(
    ("members", "risks"),
    [
        ({"applicationProperties": {"own": 1}}, []),
        ({"userProperties": {"own": 1}}, []),
        ({"applicationProperties": [1], "userProperties": [1], "other": {}}, []),
        ({"applicationProperties": {"own": 1}, "userProperties": {"own": 1}}, ["duplicate"]),
    ],
)
async def test_a_copy_is_a_risk_only_if_its_body_hides_the_original_id(hotel, members, risks):
    await park("text-id", BODY | members)

    ran = await hotel.cli("parked", "resubmit", "--all", *WHY, "--json")

    assert [result["risks"] for result in ran.json["results"]] == [risks]


async def test_the_members_of_a_body_do_not_become_the_keys_of_its_copy(hotel):
    """Under a text trigger, the host passes these members in place of the message's own fields."""
    body = BODY | {"sessionId": "browser-9", "partitionKey": "acme"}
    await park("text", body, session_id="browser-9", partition_key="acme")
    await hotel.cli.json("parked", "resubmit", "--all", *WHY)

    [copy] = await hotel.queued("once-text")
    assert (copy.session_id, copy.partition_key) == (None, None)


@pytest.mark.parametrize("cause", ["a row of 0.12.0", "a member of the body"])
async def test_a_message_whose_session_is_unknown_is_skipped_with_a_command_that_sends_it(hotel, azurite, cause):
    if cause == "a row of 0.12.0":
        await park("sessions", session_id="order-17")
    else:
        await park("sessions", BODY | {"sessionId": "browser-9"}, session_id="browser-9")
    await park("sessions", BODY | {"refund": "r2"}, session_id="order-18", partition_key="order-18")
    if cause == "a row of 0.12.0":
        await rewrite_rows_as_0_12(azurite)

    for options in (["--dry-run"], WHY):
        report = await hotel.cli.json("parked", "resubmit", "--all", *options, code=1)
        assert report["counts"] == {"resubmitted": 1, "skipped": 1}
    [other] = await hotel.queued("once-sessions", session_id="order-18")
    assert json.loads(str(other))["refund"] == "r2"

    [detail] = [result["detail"] for result in report["results"] if result["outcome"] == "skipped"]
    command = shlex.split(detail.split("`")[1].replace("SESSION", "order-17"))
    await hotel.cli.json(*with_reason(command))
    [copy] = await hotel.queued("once-sessions", session_id="order-17")
    assert json.loads(str(copy))["refund"] == "r1"


@pytest.mark.parametrize("row", ["new", "earlier"])
async def test_the_copy_of_an_sdk_type_keeps_its_fields_unless_a_warning_says_otherwise(hotel, monkeypatch, row):
    fields = {"subject": "Refund", "correlation_id": "call-3", "content_type": "application/json", **ADDRESSES}
    properties = {"region": "zürich", "count": 3, "hash": {"TYPE": "BINARY", "VALUE": b"\xff"}, "batch": UUID(ID)}
    bus = hotel.services.service_bus()
    async with bus.get_queue_sender("once-sdk") as sender, bus.get_queue_receiver("once-sdk") as receiver:
        await sender.send_messages(ServiceBusMessage("{}", message_id=ID, application_properties=properties, **fields))
        [original] = await receiver.receive_messages(1, 30)
        await receiver.complete_message(original)

    world.fault = "Malformed"
    with monkeypatch.context() as patch:
        if row == "earlier":  # Version 0.12.0 did not know the SDK's type.
            patch.setattr(
                "shared.app.once.messages.is_from",
                lambda value, name: name != "azure.servicebus" and is_from(value, name),
            )
        await asyncio.to_thread(ONCE["sdk"], original)
    world.fault = ""

    warnings = risks_in(await hotel.cli.json("parked", "resubmit", "--all", *ANYWAY, *WHY))
    [copy] = await hotel.queued("once-sdk")
    if row == "earlier":
        assert "Only its body was saved" in warnings
    else:
        assert warnings == ""
        assert {name: getattr(copy, name) for name in fields} == fields
        changed = {b"batch": ID.encode(), COPY_OF.encode(): f"{copy.message_id} {ID}".encode()}
        assert copy.application_properties == original.application_properties | changed

    for message in (copy, original):
        await asyncio.to_thread(ONCE["sdk"], message)
    assert world.runs["sdk"] == 1
