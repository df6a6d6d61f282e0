"""Every way on which a `once` function's message returns to its queue, judged by what a payment provider has seen.

A payment fails after its call has reached the provider. An operator resubmits it, and then its producer sends it again.
The provider charges once for each idempotency key, so each further key in its record is a further charge.
"""

import asyncio
import base64
import json
from contextlib import suppress
from dataclasses import dataclass, replace
from datetime import UTC, datetime, timedelta
from types import SimpleNamespace

import azure.functions as func
import pytest
from azure.servicebus import ServiceBusMessage, ServiceBusReceivedMessage
from azure.servicebus.exceptions import MessageAlreadySettled
from azure.storage.queue import QueueServiceClient

from shared.app import IdempotentApp, Topology
from shared.operations.audit.trail import RESUBMITTED, find_actions
from shared.operations.environment.services import Services
from shared.operations.failed_messages.copies.edits import Edit
from shared.operations.failed_messages.model import open_by_name
from shared.operations.failed_messages.once import poison_receiver
from shared.operations.failed_messages.once.planner import Planner
from shared.operations.failed_messages.sources import once_queues
from shared.operations.failed_messages.sources.dead_letters import DeadLetters
from shared.parking.storage_account import API_VERSION
from tests.operations.conftest import hotel_for
from tests.support import routes
from tests.support.console import console_for
from tests.support.terminal import WHY, choices, with_reason

ID = "message-1"
BODY = {"order": "order-7", "cents": 500}
PLAIN, DETECTING, STORAGE = "plain", "detecting", "storage"
PARKED, DEAD, POISONED, MISMATCH = "parked", "dead-lettered", "poisoned", "mismatch"
EDITS = {
    "": (),
    "amount": ("--body", BODY | {"cents": 700}),
    "order": ("--body", BODY | {"order": "order-8"}),
    "no JSON": ("--body", b"{"),
    "id": ("--new-id", "chosen"),
    "same id": ("--new-id", ID),
    "property": ("--property", "region=eu"),
}
DUPLICATE = ("duplicate",)
NEW = "an id from the Storage queue"


@dataclass(frozen=True)
class Case:
    road: str
    queue: str
    key_from: str
    edit: str = ""
    style: str = "def"
    keys: tuple = (ID,)
    """The idempotency keys that the provider gets, in the order of their first calls."""
    runs: int = 1
    """How many calls finish. The producer's last copy is one of them if the operator's copy has another key."""
    risks: tuple = ()
    refusal: str = ""

    @property
    def function(self):
        return f"{self.queue}-{self.key_from}-{self.style}"

    def __str__(self):
        return "-".join(filter(None, (self.road, self.function, self.edit)))


def on_service_bus(road, queue):
    yield Case(road, queue, "id")
    yield Case(road, queue, "body")
    yield Case(road, queue, "id", "amount")
    yield Case(road, queue, "body", "amount")
    yield Case(road, queue, "id", "same id")
    yield Case(road, queue, "id", "id", keys=(ID, "chosen"), runs=2, risks=DUPLICATE)
    yield Case(road, queue, "body", "id", keys=(ID, "chosen"))
    yield Case(road, queue, "body", "order", runs=2, risks=DUPLICATE)
    yield Case(road, queue, "body", "no JSON", refusal="would be parked")


def on_storage_queue(road):
    """Its function gives the provider the value that it takes its own key from."""
    order = ("order-7",)
    yield Case(road, STORAGE, "body", keys=order)
    yield Case(road, STORAGE, "body", style="async", keys=order)
    yield Case(road, STORAGE, "body", "amount", keys=order)
    yield Case(road, STORAGE, "body", "order", keys=(*order, "order-8"), runs=2, risks=DUPLICATE)
    yield Case(road, STORAGE, "id", keys=(NEW,) * 3, runs=2, risks=DUPLICATE)
    yield Case(road, STORAGE, "body", "id", refusal="edit the id in the body")
    yield Case(road, STORAGE, "body", "property", refusal="edit the id in the body")
    yield Case(road, STORAGE, "body", "no JSON", refusal="would be parked")


CASES = [
    *(case for road in (PARKED, DEAD) for queue in (PLAIN, DETECTING) for case in on_service_bus(road, queue)),
    *(case for road in (PARKED, POISONED) for case in on_storage_queue(road)),
    *(Case(road, DETECTING, key_from, style="async") for road in (PARKED, DEAD) for key_from in ("id", "body")),
    *(Case(road, DETECTING, "id", style="settling") for road in (PARKED, DEAD)),
    # The command cannot compute a helper's key, so it does not know that a copy with a new id keeps it.
    Case(DEAD, PLAIN, "id", style="helper"),
    Case(DEAD, DETECTING, "id", style="helper", risks=DUPLICATE),
    Case(DEAD, DETECTING, "body", style="helper", risks=DUPLICATE),
    Case(POISONED, STORAGE, "body", style="helper", keys=("order-7",), risks=DUPLICATE),
    # An earlier message with another amount has finished the key. Only the operator can give this one its own.
    Case(MISMATCH, PLAIN, "id", refusal="--new-id"),
    Case(MISMATCH, PLAIN, "id", "amount", refusal="--new-id"),
    Case(MISMATCH, PLAIN, "id", "id", keys=(ID, "chosen"), runs=2),
    Case(MISMATCH, DETECTING, "id", "id", keys=(ID, "chosen"), runs=2),
    Case(MISMATCH, PLAIN, "body", "id", refusal="edit the id in the body"),
    Case(MISMATCH, PLAIN, "body", "order", runs=2),
    Case(MISMATCH, STORAGE, "body", "order", keys=("order-7", "order-8"), runs=2),
    Case(MISMATCH, STORAGE, "body", "amount", refusal="edit the id in the body"),
    Case(MISMATCH, STORAGE, "body", "id", refusal="edit the id in the body"),
    Case(MISMATCH, STORAGE, "body", "property", refusal="edit the id in the body"),
    Case(MISMATCH, STORAGE, "body", "no JSON", refusal="would be parked"),
]
FUNCTIONS = {case.function: case for case in CASES}
WINDOWS = {PLAIN: None, DETECTING: "PT10M"}

app = IdempotentApp(
    database="shop",
    topology=Topology.from_json(
        {
            "queues": {
                name: {"duplicateDetectionHistoryTimeWindow": WINDOWS[case.queue]}
                for name, case in FUNCTIONS.items()
                if case.queue in WINDOWS
            }
        }
    ),
)
provider = SimpleNamespace()
"""`keys` has the idempotency key of each call, and `runs` counts the responses. `fault` selects how a message fails."""


def body_of(message):
    return json.loads(str(message) if isinstance(message, ServiceBusReceivedMessage) else message.get_body())


def declare(name, case):
    def identity(message):
        if case.key_from == "body":
            return body_of(message)["order"]
        return message.id if case.queue == STORAGE else message.message_id

    def fingerprint(message):
        if provider.fault == PARKED:  # Without a key to resolve, this is the shortest way to a parked message.
            provider.keys.append(provider_key(message))
            raise ValueError
        return body_of(message)["cents"] if provider.compares else 0

    def provider_key(message):
        return identity(message) if case.queue == STORAGE else message.message_id

    def charge(message):
        provider.keys.append(provider_key(message))
        if provider.fault:
            raise TimeoutError
        provider.runs += 1

    async def charge_async(message):
        charge(message)

    async def charge_and_settle(message):
        charge(message)
        await provider.receiver.complete_message(message)

    once = app.once(name, identity=identity, fingerprint=fingerprint, in_doubt="repeat")
    protected = once({"async": charge_async, "settling": charge_and_settle}.get(case.style, charge))

    def calling_helper(message):
        protected(message)

    function = calling_helper if case.style == "helper" else protected
    if case.queue == STORAGE:
        trigger = app.queue_trigger("message", name, "AzureWebJobsStorage", data_type="binary")
    else:
        trigger = app.service_bus_queue_trigger("message", "ServiceBusConnection", name, data_type="binary")
    app.function_name(name.replace("-", "_"))(trigger(function))
    return function


CALLS = {name: declare(name, case) for name, case in FUNCTIONS.items()}
app.get_functions()


class Payments:
    """One case's queue, with the parts of its producer, of the host and of the operator."""

    def __init__(self, hotel, case, folder):
        self.hotel = hotel
        self.case = case
        self.name = case.function
        self.command = "parked" if case.road in (PARKED, MISMATCH) else "dead-letters"
        self.consumer = f"{self.name}-poison" if case.road == POISONED else self.name
        self._file = folder / "body"

    async def fail(self):
        if self.case.road == MISMATCH:
            await self.send(BODY | {"cents": 1})
        else:
            provider.fault = self.case.road
        await self.send(BODY)
        provider.fault = ""

    async def failed(self):
        listed = await self.hotel.cli.json(self.command, "list", "--consumer", self.consumer)
        return [message["name"] for message in listed["messages"]]

    def edit(self, name):
        option, *values = EDITS[name] or (None,)
        if option != "--body":
            return EDITS[name]
        [body] = values
        self._file.write_bytes(body if isinstance(body, bytes) else json.dumps(body).encode())
        return option, self._file

    async def succeeds(self, message):
        function = CALLS[self.name]
        with suppress(TimeoutError):
            await (
                function(message) if self.case.style in ("async", "settling") else asyncio.to_thread(function, message)
            )
            return True
        return False


class OnServiceBus(Payments):
    async def send(self, body):
        self.hotel.bus.advance(601)  # The producer's copies come after the detection window, but not the operator's.
        async with self.hotel.services.service_bus().get_queue_sender(self.name) as sender:
            await sender.send_messages(ServiceBusMessage(json.dumps(body), message_id=ID))
        await self.drain()

    async def drain(self):
        async with self.hotel.services.service_bus().get_queue_receiver(self.name) as provider.receiver:
            while self.hotel.counts(self.name)[0]:
                [received] = await provider.receiver.receive_messages(1, 30)
                await self._process(received)

    async def _process(self, received):
        settles = self.case.style == "settling"
        runs = provider.runs
        if not await self.succeeds(received if settles else routes.triggered(received)):
            await provider.receiver.dead_letter_message(received, "MaxDeliveryCountExceeded")
        elif settles and provider.runs > runs:
            with pytest.raises(MessageAlreadySettled):
                await provider.receiver.complete_message(received)
        else:
            await provider.receiver.complete_message(received)


class OnStorageQueue(Payments):
    def __init__(self, hotel, case, folder, queues):
        super().__init__(hotel, case, folder)
        self.queue = queues.create_queue(self.name)
        self.poison = queues.create_queue(f"{self.name}-poison")

    async def send(self, body):
        self.queue.send_message(base64.b64encode(json.dumps(body).encode()).decode(), time_to_live=-1)
        await self.drain()

    async def drain(self):
        for received in list(self.queue.receive_messages()):
            assert received.expires_on.year == 9999, "The message can expire."
            body = base64.b64decode(received.content)
            if not await self.succeeds(func.QueueMessage(id=received.id, body=body)):
                self.poison.send_message(received.content)
            self.queue.delete_message(received)


@pytest.fixture
async def payments(azurite, tmp_path, monkeypatch, case):
    monkeypatch.setenv("AzureWebJobsStorage", azurite)
    vars(provider).update(keys=[], runs=0, fault="", compares=case.road == MISMATCH or case.edit == "no JSON")

    # A command leaves the poison messages that have arrived in the second in which it starts.
    late = datetime.now(UTC).replace(microsecond=0) + timedelta(minutes=1)
    monkeypatch.setattr(poison_receiver, "parsedate_to_datetime", lambda _: late)

    async with hotel_for(f"{__name__}:app", azurite, tmp_path) as hotel:
        with QueueServiceClient.from_connection_string(azurite, api_version=API_VERSION) as queues:
            if case.queue == STORAGE:
                running = OnStorageQueue(hotel, case, tmp_path, queues)
            else:
                running = OnServiceBus(hotel, case, tmp_path)
            yield running
            for name in (case.function, f"{case.function}-poison") if case.queue == STORAGE else ():
                queues.delete_queue(name)

    if app._runner:
        await asyncio.to_thread(app._runner.close)
        app._runner = None


async def audited(hotel):
    return [action.subject for action in await find_actions(hotel.services) if action.action == RESUBMITTED]


@pytest.mark.parametrize("case", [case for case in CASES if not case.refusal], ids=str)
async def test_the_provider_gets_these_keys(payments, case):
    await payments.fail()
    [name] = await payments.failed()
    resubmit = (payments.command, "resubmit", name, *payments.edit(case.edit), *WHY)

    if case.risks:
        [skipped] = (await payments.hotel.cli.json(*resubmit, code=1))["results"]
        assert tuple(skipped["risks"]) == case.risks
    await payments.hotel.cli.json(*resubmit, *(word for risk in case.risks for word in ("--accept-risk", risk)))
    await payments.drain()
    assert provider.runs == (2 if case.road == MISMATCH else 1)
    assert (await payments.failed(), await audited(payments.hotel)) == ([], [name])

    await payments.send(BODY)
    has_queues_ids = case.queue == STORAGE and case.key_from == "id"
    assert tuple(NEW if has_queues_ids else key for key in dict.fromkeys(provider.keys)) == case.keys
    assert provider.runs == case.runs


@pytest.mark.parametrize("case", [Case(MISMATCH, PLAIN, "id", "id")], ids=str)
async def test_a_queue_without_duplicate_detection_gets_the_chosen_id_itself(payments, case):
    await payments.fail()
    await payments.hotel.cli.json("parked", "resubmit", "--all", *payments.edit(case.edit), *WHY)
    assert [copy.message_id for copy in await payments.hotel.queued(case.function)] == ["chosen"]


@pytest.mark.parametrize("case", [Case(DEAD, PLAIN, "body")], ids=str)
async def test_every_copy_of_a_message_without_an_id_gets_the_same_one(payments, case):
    await payments.fail()
    services = Services.of(app, payments.hotel.services.target)
    message = await open_by_name(DeadLetters(services), f"{case.function}:1")
    without_id = replace(message, delivery=replace(message.delivery, message_id=None))
    planner = Planner(services, once_queues.by_name(services)[case.function], Edit(), False, is_parked=False)

    ids = [(await planner.plan(without_id))[0].outgoing.message_id for _ in range(2)]
    await services.close()

    assert ids[0] == ids[1] is not None


@pytest.mark.parametrize("case", [case for case in CASES if case.refusal], ids=str)
async def test_a_copy_that_cannot_run_is_refused_and_not_audited(payments, case):
    await payments.fail()
    [name] = await payments.failed()
    calls = list(provider.keys)

    resubmit = (payments.command, "resubmit", name, *payments.edit(case.edit), "--accept-risk", "duplicate")
    for options in (("--dry-run",), WHY):
        ran = await payments.hotel.cli(*resubmit, *options, "--json")
        assert ran.code
        assert case.refusal in json.dumps(ran.json)

    await payments.drain()
    assert (await payments.failed(), await audited(payments.hotel), provider.keys) == ([name], [], calls)


@pytest.mark.parametrize(
    "case",
    [
        Case(MISMATCH, PLAIN, "id", "id"),
        Case(MISMATCH, PLAIN, "body", "order"),
        Case(MISMATCH, STORAGE, "body", "order"),
    ],
    ids=str,
)
async def test_the_printed_command_gives_a_mismatch_its_own_key(payments, case):
    await payments.fail()
    [name] = await payments.failed()
    shown = await payments.hotel.cli.json("parked", "show", name)
    [step] = [step for step in choices(shown["next_step"]) if "resubmit" in step["arguments"]]

    _, file = payments.edit("order")
    values = {"ID": "chosen", "FILE": file}
    await payments.hotel.cli.json(*(values.get(word, word) for word in with_reason(step["arguments"])))
    await payments.drain()
    assert (provider.runs, await payments.failed()) == (2, [])


@pytest.mark.parametrize("case", [Case(MISMATCH, STORAGE, "body")], ids=str)
@pytest.mark.parametrize(
    ("field", "refusal"), [({"new_id": "chosen"}, "edit the id in the body"), ({"body": "{"}, "would be parked")]
)
async def test_the_console_offers_no_confirmation_for_such_an_edit(payments, field, refusal):
    await payments.fail()
    [name] = await payments.failed()

    services = Services.of(app, payments.hotel.services.target)
    async with console_for(services) as console:
        editor = await console.get(f"/parked/one?name={name}&body=yes")
        preview = await console.submit(editor, "Resubmit…", (200, 400, 409), **field)
    await services.close()

    assert refusal in preview
    assert ">Confirm<" not in preview
