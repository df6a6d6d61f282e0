"""Tests which messages a repair passes over: those that are ignored, given up or edited again."""

import asyncio
import json
from contextlib import asynccontextmanager
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from types import SimpleNamespace

import pytest
from azure.servicebus import ServiceBusMessage

from shared.app import IdempotentApp, Topology
from shared.idempotency import Create, DeliveryEnded, Refused, SystemClock, UnitOfWork
from shared.idempotency.config.routing import Routing
from shared.idempotency.ordering.missing import RESUBMITTED_TO
from shared.telemetry.ends import end_in
from shared.transports.service_bus import consume
from tests.support.examples import service_bus_message
from tests.support.terminal import WHY, with_reason
from tests.support.waiting import eventually

APP = f"{__name__}:app"
QUEUES = ("steps", "numbered", "tabled")
WITHOUT_DETECTION = {"requiresSession": True, "duplicateDetectionHistoryTimeWindow": None}
app = IdempotentApp(database="shop", topology=Topology.from_json({"queues": dict.fromkeys(QUEUES, WITHOUT_DETECTION)}))
orders = app.container("orders", partition_key="/order")
table = app.table("OrderTable", partition_key="/order")


async def add_step(message: dict, work: UnitOfWork) -> None:
    if message.get("needs_fix") and not await work.get("fixed"):
        raise Refused("No tariff.")
    steps = await work.get("steps") or {"id": "steps", "done": []}
    work.upsert(steps | {"done": [*steps["done"], message["n"]]})


COMMON = {"partition": "order", "sessions": True, "subject": "Step", "ignore": ["Viewed"]}
app.on_queue("steps", function_name="steps", container=orders, **COMMON)(add_step)
app.on_queue("tabled", function_name="tabled", container=table, **COMMON)(add_step)
app.on_queue("numbered", function_name="numbered", container=orders, identity="n", **COMMON)(add_step)


@app.on_queue("numbered", container=orders, identity="note", **COMMON | {"subject": "Note"})
async def add_note(message: dict, work: UnitOfWork) -> None: ...


class Session:
    """The producer and the deployed app of session `a`."""

    def __init__(self, hotel, queue="steps"):
        self.hotel = hotel
        self.queue = queue
        self.name = f"{queue}:a"
        self.declared = hotel.services.consumers[queue]
        self.store = self.declared.consumer.store

    async def send(self, n, id="", subject="Step", properties=None, **fields):
        body = json.dumps({"order": "a", "n": n, **fields})
        message = ServiceBusMessage(body, session_id="a", subject=subject, application_properties=properties)
        message.message_id = f"m{n}" if id == "" else id
        async with self.hotel.services.service_bus().get_queue_sender(self.queue) as sender:
            await sender.send_messages(message)

    async def done(self):
        steps = await self.store.read("a", "steps")
        return steps.body["done"] if steps else []

    async def fix(self):
        await self.store.commit("a", [Create("fixed", {"id": "fixed"})])

    async def work(self, **options):
        """Run the app until the queue is empty, and return the outcomes that its telemetry reports."""
        async with self.running(**options) as outcomes:
            pass
        return outcomes

    @asynccontextmanager
    async def running(self, *, ignores=True):
        outcomes = []

        def hook(event):
            if isinstance(event, DeliveryEnded):
                outcomes.append(end_in(event))

        def is_idle():
            counts = self.hotel.bus.statistics()["queues"][self.queue]
            return counts["active"] == counts["locked"] == 0

        routing = self.declared.consumer.routing
        consumer = replace(self.declared.consumer, hook=hook, routing=routing if ignores else Routing(routing.subjects))
        async with self.hotel.services.service_bus().get_queue_receiver(self.queue, session_id="a") as receiver:
            task = asyncio.create_task(_receive(replace(self.declared, consumer=consumer), receiver))
            try:
                yield outcomes
                await eventually(lambda: task.done() or is_idle(), seconds=120)
                assert not task.done(), task.exception()
            finally:
                task.cancel()
                await asyncio.gather(task, return_exceptions=True)

    async def printed_step(self):
        [session] = (await self.hotel.cli.json("sessions", "list", code=1))["items"]
        return session["next_step"]

    async def printed_give_up(self):
        arguments = (await self.printed_step())["otherwise"]["arguments"]
        assert "--without" in arguments
        return with_reason(arguments)


async def _receive(declared, receiver):
    while True:
        for message in await receiver.receive_messages(1, 1):
            properties = message.application_properties or {}
            triggering = service_bus_message(
                b"".join(message.body),
                message_id=message.message_id,
                subject=message.subject,
                session_id=message.session_id,
                enqueued_time_utc=message.enqueued_time_utc,
                application_properties={name.decode(): value.decode() for name, value in properties.items()},
            )
            await consume(declared, triggering, _settling(receiver, message))


def _settling(receiver, message):
    return SimpleNamespace(
        complete=lambda _: receiver.complete_message(message),
        dead_letter=lambda _, *why: receiver.dead_letter_message(message, *why),
    )


@pytest.mark.parametrize(
    ("queue", "ids", "command"),
    [
        pytest.param("steps", "vwxyz", "printed", id="one id each"),
        pytest.param("steps", "vwyyz", "printed", id="a shared id that is the key"),
        pytest.param("numbered", "vwyyz", "printed", id="a shared id"),
        pytest.param("numbered", "vwyyz", "resubmit", id="a shared id, resubmitted"),
    ],
)
async def test_a_session_opens_once_its_unknown_type_is_ignored(hotel, queue, ids, command):
    session = Session(hotel, queue)
    for n, id in enumerate(ids, 1):
        await session.send(n, id, "Viewed" if n in (1, 3) else "Step")
    assert await session.work(ignores=False) == ["rejected"] * 5

    step = await session.printed_step()
    assert "resubmits the messages behind it" in step["advice"]
    printed = with_reason(step["arguments"])
    async with session.running():
        await hotel.cli.json(*printed if command == "printed" else ("dead-letters", "resubmit", "--all", *WHY))

    await session.send(6)
    await session.work()
    assert (await session.done(), hotel.counts(queue)) == ([2, 4, 5, 6], (0, 0))


async def test_a_repair_that_stops_at_an_unknown_type_offers_to_correct_the_type(hotel):
    session = Session(hotel)
    await session.send(0, subject="Stepp")
    await session.send(1)
    await session.work()

    [stopped] = (await hotel.cli.json("sessions", "repair", session.name, *WHY, code=1))["results"]
    correcting = with_reason(stopped["next_step"]["otherwise"]["arguments"])
    correcting[correcting.index("--subject") + 1] = "Step"
    async with session.running():
        await hotel.cli.json(*correcting)
        await hotel.cli.json(*with_reason(stopped["next_step"]["arguments"]))
    assert await session.done() == [0, 1]


async def test_an_ignored_message_is_not_resubmitted_in_place_of_a_wanted_one_with_its_id(hotel):
    session = Session(hotel)
    await session.send(0, needs_fix=True)
    await session.send(1, "y", "Viewed")
    await session.send(2, "y")
    await session.work(ignores=False)
    await hotel.cli.json("dead-letters", "resubmit", "steps:2", *WHY, code=1)
    assert hotel.counts("steps") == (0, 3)


async def test_a_new_ignored_message_does_not_release_a_wanted_one_with_its_id(hotel):
    session = Session(hotel)
    await session.send(0, needs_fix=True)
    await session.send(0, subject="Viewed")
    await session.send(1)
    assert await session.work() == ["rejected", "ignored", "rejected"]


@pytest.mark.parametrize(
    ("queue", "id", "edit", "is_running"),
    [
        pytest.param("steps", "m0", (), True, id="running"),
        pytest.param("steps", "m0", (), False, id="stopped"),
        pytest.param("numbered", None, (), False, id="no id"),
        pytest.param("steps", None, ("--new-id", "new"), False, id="added id"),
        pytest.param("steps", "m0", ("--new-id", "new"), False, id="replaced id"),
    ],
)
async def test_the_queued_copy_of_a_given_up_message_is_dropped(hotel, monkeypatch, queue, id, edit, is_running):
    session = Session(hotel, queue)
    await session.send(0, id, needs_fix=True)
    await session.send(1)
    await session.send(2)
    await session.work()
    await session.fix()
    await hotel.cli.json("dead-letters", "resubmit", f"{queue}:1", *edit, *WHY)
    giving_up = await session.printed_give_up()

    if is_running:
        command = asyncio.create_task(hotel.cli.json(*giving_up))
        await eventually(lambda: hotel.counts(queue)[0] == 3, seconds=120)
        outcomes = await session.work()
        await command
    else:
        monkeypatch.setattr("shared.operations.stuck_work.sessions.repair._MAX_STALL", 0)
        await hotel.cli.json(*giving_up, code=1)
        outcomes = await session.work()

    assert outcomes == ["stale", "processed", "processed"]
    assert (await session.done(), hotel.counts(queue)) == ([1, 2], (0, 0))


@pytest.mark.parametrize(("queue", "minutes"), [("steps", -5), ("steps", 5), ("tabled", 5)])
async def test_the_operators_clock_does_not_decide_which_messages_are_new(hotel, monkeypatch, queue, minutes):
    session = Session(hotel, queue)
    await session.send(0, needs_fix=True)
    await session.work()
    await session.fix()
    await session.send(0, needs_fix=True)
    await asyncio.sleep(1)  # The session document's time has whole seconds.

    with monkeypatch.context() as operator:
        operator.setattr(SystemClock, "now", lambda _: datetime.now(UTC) + timedelta(minutes=minutes))
        await hotel.cli.json("sessions", "repair", session.name, "--without", "m0", *WHY)

    await session.send(1)
    await session.send(0, needs_fix=True)
    assert await session.work() == ["stale", "processed", "processed"]
    assert await session.done() == [1, 0]


async def test_a_repair_sends_the_latest_of_several_edits(hotel):
    session = Session(hotel)
    await session.send(0, needs_fix=True)
    await session.work()
    for n in (1, 2):  # Two colleagues have corrected the same dead letter.
        await session.send(n, "m0", needs_fix=True, properties={RESUBMITTED_TO: "steps"})
    await session.work()

    await session.fix()
    async with session.running():
        await hotel.cli.json("sessions", "repair", session.name, *WHY)
    assert await session.done() == [2]


async def test_explain_shows_that_a_message_was_given_up(hotel):
    session = Session(hotel)
    await session.send(0, needs_fix=True)
    await session.work()
    await hotel.cli.json("dead-letters", "resubmit", "steps:1", *WHY)
    await hotel.cli.json(*await session.printed_give_up())
    await session.work()

    history = await hotel.cli.json("explain", "m0")
    assert [event["what"] for event in history["events"]] == ["dead-lettered", "Resubmitted", "give up"]
