"""Tests that the fixes suggested by the CLI's `status` command resolve every kind of failure on each trigger.

The app runs in Microsoft's Python worker. The scenario runs once, and all test cases check its results.
"""

import asyncio
import json
import re
import shlex
from collections import defaultdict
from contextlib import AsyncExitStack
from datetime import timedelta

import aiohttp
import pytest
from azure.eventhub import EventData
from azure.servicebus import ServiceBusMessage

from local.stack import Stack
from local.stack.host import start_host
from local.stack.launcher import ROOT, Launcher
from shared.app import Trigger, declarations_of
from shared.idempotency import Create, Delivery, Reason
from shared.operations.environment.services import Services
from shared.operations.environment.target import Target
from shared.operations.failed_messages.remedies import REMEDIES
from shared.operations.status.checkpoints import readings
from tests.support.hotel import app, booking
from tests.support.terminal import Terminal, choices, side_by_side, with_reason

CONSUMERS = declarations_of(app).consumers
EXPIRED, EXHAUSTED = "TTLExpiredException", "MaxDeliveryCountExceeded"
COMMON_FAULTS = (*(reason.value for reason in Reason if reason is not Reason.BLOCKED), "Declined")
FAULTS = {
    "bookings": (*COMMON_FAULTS, EXPIRED, EXHAUSTED),
    "news/billing": (*COMMON_FAULTS, EXPIRED, EXHAUSTED),
    "stays": (*COMMON_FAULTS, EXPIRED, "Blocked", "OutOfOrder"),
    "doors/$Default": COMMON_FAULTS,
    "portal": COMMON_FAULTS,
    "agency": ("NoStableKey",),  # the event has neither its id property nor its partition key
    "rates/$Default": ("Malformed",),
    "desk": ("Unaccounted",),  # `status` lists only unresolved external calls; other errors go to the HTTP client
    "night-audit": ("Unaccounted",),  # `status` lists only unresolved external calls; other errors fail the timer run
}
NO_MESSAGE = {"desk", "night-audit"}
REASONS = {"Declined": "Refused", "OutOfOrder": "Blocked"}
"""The rejection reason that the `status` command reports for a fault, where it differs from the fault's name."""
NIGHTS = {"TooLarge": 0, "FingerprintMismatch": 3, "Blocked": 2, "OutOfOrder": 3}
"""The expected number of booked nights after each fault is fixed. Each fault is tested on a hotel room of its own.

The default is 1. A 0 means that the message was discarded.
"""
NEXT_NIGHTS = 10
MAX_ROUNDS = 10


def room_of(consumer, fault):
    return consumer if consumer == "night-audit" else f"{CONSUMERS[consumer].source}-{fault}"


def messages(room, fault):
    """Return the message ids and bodies that cause a fault."""
    return {
        "Malformed": [(room, booking(room, nights="many"))],
        "NoStableKey": [("null", booking(room))],
        "TooLarge": [(room, booking(room, padding=" " * 2_000))],
        "FingerprintMismatch": [(room, booking(room, nights=2))],
        "Blocked": [(room, booking(room, fault="Refused")), (f"{room}-2", booking(room, after=1))],
        "OutOfOrder": [(f"{room}-{after}", booking(room, after=after)) for after in (1, 0, 2)],
    }.get(fault, [(room, booking(room, fault=fault))])


def next_message(room, _fault):
    return [(f"{room}-next", booking(room, nights=NEXT_NIGHTS))]


def chosen(group):
    """Return the first step, or the second if the first only shows something or does not apply to the test's app."""
    step = group["next_step"]
    if "OutOfOrder" in group["description"] and "after it was resubmitted" in step["advice"]:
        return next(each for each in choices(step) if "wrong order" in each["advice"])
    only_shows = "--why" not in step["arguments"]
    body_has_no_id = "declare identity=" in step["advice"]
    is_never_sent_again = group["owner"] in NO_MESSAGE
    return step.get("otherwise", step) if only_shows or body_has_no_id or is_never_sent_again else step


class Incident:
    def __init__(self, stack, services, http, folder):
        self.stack, self.services, self.http, self.folder = stack, services, http, folder
        self.cli = Terminal(folder, stack.services.settings())
        self.rooms = services.runtime.stores["rooms"]
        self.host = None

    async def send(self, consumer, faults, messages=messages, **options):
        declaration, bus = CONSUMERS[consumer], self.services.service_bus()
        source = declaration.source
        rooms = {room_of(consumer, fault): fault for fault in faults}
        sent = [(room, *each) for room, fault in rooms.items() for each in messages(room, fault)]
        if declaration.trigger is Trigger.TIMER:
            await self.host.run(declaration.function_name)
        elif declaration.trigger is Trigger.EVENT_HUB:
            async with self.services.runtime.clients.brokers.event_hubs().client(source) as hub:
                for room, id, body in sent:
                    event = EventData(body)
                    event.message_id = id
                    await hub.send_event(event, partition_key=room)
        elif declaration.trigger in (Trigger.HTTP, Trigger.WEBHOOK):
            for _, id, body in sent:
                event = {"ce-specversion": "1.0", "ce-id": id, "ce-source": source, "ce-type": "booked"}
                headers = {"Idempotency-Key": id, "Content-Type": "application/json", **event}
                for _ in range(3):  # retry a failed request, as Event Grid would
                    async with self.http.post(f"{self.host.url}/api/{source}", data=body, headers=headers) as response:
                        if response.ok:
                            break
        else:
            async with (bus.get_topic_sender if declaration.group else bus.get_queue_sender)(source) as sender:
                for room, id, body in sent:
                    session = room if consumer == "stays" else None
                    message = ServiceBusMessage(body, message_id=id, session_id=session, **options)
                    if consumer == "agency" and messages is next_message:
                        message.partition_key = room
                        message.application_properties = {"Reference": id}
                    await sender.send_messages(message)

    async def nights(self, cases):
        totals = {case: await self.rooms.read(room_of(*case), "total") for case in cases}
        return {case: total.body["nights"] if total else 0 for case, total in totals.items()}

    async def before_the_app_runs(self, consumer, faults):
        declaration, bus = CONSUMERS[consumer], self.services.service_bus()
        if EXHAUSTED in faults:
            await self.send(consumer, [EXHAUSTED])
            connect = bus.get_subscription_receiver if declaration.group else bus.get_queue_receiver
            async with connect(*consumer.split("/")) as receiver:
                for _ in range(self.services.topology.queue("bookings").max_delivery_count):
                    await receiver.abandon_message(*await receiver.receive_messages(1))
        if EXPIRED in faults:
            await self.send(consumer, [EXPIRED], time_to_live=timedelta(hours=1))
        if "FingerprintMismatch" in faults:
            room = room_of(consumer, "FingerprintMismatch")
            first = Delivery(source=declaration.source, message_id=room, body=booking(room))
            await self.services.consumers[consumer].consumer.consume(first)

    async def is_quiet(self):
        if any(queue.waiting for queue in (await self.stack.service_bus.statistics()).values()):
            return False
        for hub, statistics in (await self.stack.event_hubs.statistics()).items():
            read = {id: each.read for id, each in (await readings(self.services, hub, "$Default")).items()}
            if any(each.events and read.get(each.id) != each.last_sequence_number for each in statistics.partitions):
                return False
        return not (await self.host.status()).in_flight

    async def status(self):
        async with asyncio.timeout(90):
            while not await self.is_quiet():  # noqa: ASYNC110 - other processes cannot set an asyncio.Event
                await asyncio.sleep(0.2)
        ran = await self.cli("status", "--json")
        assert ran.code == bool(ran.json.get("groups")), ran
        return ran.json["groups"]

    def as_typed(self, group):
        """Return the arguments of the command that `status` suggests for `group`, with placeholders filled in."""
        blocking = re.match(r"Waits for .* \((\w+)\)", group["description"])
        room = room_of(group["owner"], blocking[1] if blocking else group["reason"])
        (file := self.folder / room).write_bytes(booking(room))
        values = {"FILE": str(file), "ID": f"{room}-new", "KEY": room, "RESULT": '{"chargeId": "ch-1"}'}
        _, *words = shlex.split(chosen(group)["command"])
        return tuple(values.get(word, word).replace("=VALUE", f"={room}") for word in with_reason(words))

    async def follow(self, groups):
        """Run the commands that `status` suggests. Consumers are handled in parallel, each one's commands in order.

        Each consumer's first command must succeed. A later one is allowed to fail, because the test keeps running
        `status` and calling this method, which retries it. A repair of messages that are out of order must stop.
        """
        steps = defaultdict(dict)
        for group in groups:
            steps[group["owner"]][self.as_typed(group)] = None
        codes = await side_by_side(steps.values())
        for (command, *_), (first, *later) in zip(steps.values(), codes, strict=True):
            must_stop = "repair" in command and "stays:stays-OutOfOrder" in command
            assert (first, set(later) <= {0, 1}) == (must_stop, True), (codes, steps)


def test_the_table_has_every_reason_and_every_trigger():
    assert {REASONS.get(fault, fault) for faults in FAULTS.values() for fault in faults} == set(REMEDIES)
    assert {CONSUMERS[name].trigger for name in FAULTS} == set(Trigger)


@pytest.fixture
async def incident(tmp_path):
    (topology := tmp_path / "topology.json").write_text(json.dumps(declarations_of(app).topology.to_json()))
    (tmp_path / "function_app.py").write_text("from tests.support.hotel import app\n")
    (tmp_path / "host.json").write_text((ROOT / "host.json").read_text())
    async with (
        Stack.running(host=False, azurite=True, topology=topology, logs=tmp_path) as stack,
        aiohttp.ClientSession() as http,
        AsyncExitStack() as exits,
    ):
        settings = stack.services.settings()
        services = Services.of(app, Target("the test", settings))
        exits.push_async_callback(services.close)
        incident = Incident(stack, services, http, tmp_path)
        await asyncio.gather(*(incident.before_the_app_runs(*each) for each in FAULTS.items()))
        await stack.service_bus.advance_clock(3601)
        incident.host = await start_host(
            Launcher(exits, http, tmp_path), 0, tmp_path, settings | {"PYTHONPATH": str(ROOT)}
        )
        later = {name: [each for each in faults if each not in (EXPIRED, EXHAUSTED)] for name, faults in FAULTS.items()}
        await asyncio.gather(*(incident.send(*each) for each in later.items()))
        yield incident


async def test_the_printed_steps_end_with_nothing_that_needs_attention(incident):
    cases = [(consumer, fault) for consumer, faults in FAULTS.items() for fault in faults]
    groups = await incident.status()
    every = [each for group in groups for each in (group, *group["related"])]
    listed = {(group["owner"], group["reason"]) for group in every if group["command"] in ("dead-letters", "parked")}
    assert listed == {(consumer, REASONS.get(fault, fault)) for consumer, fault in cases if consumer not in NO_MESSAGE}
    assert {group["owner"] for group in groups if group["command"] == "effects"} >= NO_MESSAGE
    # Simulate the manual steps that `status` asks for ("Remove the cause", "Fix the code"): the test app stops failing
    # for a room that has a document with the id "fixed".
    for case in cases:
        await incident.rooms.commit(room_of(*case), [Create("fixed", {"id": "fixed"})])
    for _ in range(MAX_ROUNDS):
        await incident.follow(groups)
        await incident.host.run("resume_timers")  # The host would do this within five minutes.
        if not (groups := await incident.status()):
            break
    assert groups == []
    expected = {(consumer, fault): 0 if consumer in NO_MESSAGE else NIGHTS.get(fault, 1) for consumer, fault in cases}
    assert await incident.nights(cases) == expected

    # A repair must leave nothing behind that stops or drops the room's next message.
    repeatable = {name: faults for name, faults in FAULTS.items() if name != "night-audit"}
    await asyncio.gather(*(incident.send(*each, messages=next_message) for each in repeatable.items()))
    assert await incident.status() == []
    for consumer, fault in cases:
        if consumer == "rates/$Default":  # Its message replaces the total.
            expected[consumer, fault] = NEXT_NIGHTS
        elif consumer in repeatable:
            expected[consumer, fault] += NEXT_NIGHTS
    assert await incident.nights(cases) == expected
