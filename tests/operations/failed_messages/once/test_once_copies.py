"""A repair of one subscription sends its copies to all others too, where `once` functions must not run again."""

import asyncio
import json
from collections import Counter

import azure.functions as func
import pytest
from azure.functions.meta import Datum
from azure.functions.servicebus import ServiceBusMessageInConverter
from azure.servicebus import ServiceBusMessage

from shared.app import IdempotentApp, Topology
from shared.idempotency import Create, Delivery, Rejected
from shared.testing import Harness
from shared.transports.resubmission import as_first_sent, is_for
from tests.support.hotel import COMMON, book, booking
from tests.support.terminal import WHY
from tests.support.waiting import eventually

APP = f"{__name__}:app"
app = IdempotentApp(
    database="hotel",
    topology=Topology.from_json(
        {"topics": {"news": {"subscriptions": {"mail": {}}, "readersThatSkipCopies": ["mail"]}}}
    ),
)
app.queue("mail")
app.on_subscription("news", "ledger", name="ledger", function_name="ledger", sessions=True, **COMMON)(book)
app.on_subscription("news", "billing", name="billing", function_name="billing", **COMMON)(book)
REPAIRS = {
    "ledger": ("sessions", "repair", "ledger:1", *WHY),
    "billing": ("dead-letters", "resubmit", "--consumer", "billing", *WHY),
}
KINDS = ("def", "async", "batch", "SDK type")


def properties_of(received):
    return {name.decode(): value.decode() for name, value in (received.application_properties or {}).items()}


def triggered(received):
    """Convert a message as the host and the worker do."""
    properties = Datum(json.dumps(properties_of(received)), "json")
    metadata = {"MessageId": Datum(received.message_id, "string")}
    metadata |= {"ApplicationProperties": properties, "UserProperties": properties}
    return ServiceBusMessageInConverter.decode(Datum(str(received), "string"), trigger_metadata=metadata)


def triggered_batch(batch):
    properties = Datum(json.dumps(list(map(properties_of, batch))), "json")
    metadata = {"MessageIdArray": Datum(json.dumps([received.message_id for received in batch]), "json")}
    metadata |= {"ApplicationPropertiesArray": properties, "UserPropertiesArray": properties}
    bodies = Datum(json.dumps([json.loads(str(received)) for received in batch]), "json")
    return ServiceBusMessageInConverter.decode(bodies, trigger_metadata=metadata)


class Mailer:
    """Each kind of `once` function that can read the subscription `mail`, with the message id in its key."""

    def __init__(self):
        app, self.runs = IdempotentApp(), Counter()
        trigger = app.service_bus_topic_trigger("message", "Bus", "news", "mail", data_type="binary")

        def any_id(message):
            return message.message_id if isinstance(message, func.ServiceBusMessage) else message["id"]

        def content(message):
            return message.message_id.encode() + message.get_body()

        @trigger
        @app.once("def", identity=lambda message: message.message_id, fingerprint=content, in_doubt="repeat")
        def mail(message):
            self.runs["def", message.message_id] += 1

        @trigger
        @app.once("async", identity=lambda message: message.message_id, in_doubt="repeat")
        async def mail_async(message):
            self.runs["async", message.message_id] += 1

        @app.once("batch", identity=any_id, fingerprint="content", in_doubt="repeat")
        def helper(message):
            self.runs["batch", message.message_id] += 1

        @app.service_bus_topic_trigger("messages", "Bus", "news", "mail", cardinality="many", data_type="binary")
        def mail_batch(messages):
            for message in messages:
                helper(message)

        @app.once(
            "sdk",
            identity=lambda message: (json.loads(str(message))["room"], message.message_id),
            fingerprint="content",
            in_doubt="repeat",
        )
        def mail_sdk_type(message):
            self.runs["SDK type", message.message_id] += 1

        self.harness = Harness(app)
        self._single, self._batch, self._sdk_type = (mail, mail_async), mail_batch, mail_sdk_type

    async def read(self, hotel):
        """Pass every message of the subscription to each function, and return the messages."""
        async with hotel.services.service_bus().get_subscription_receiver("news", "mail") as receiver:
            batch = await receiver.peek_messages(100, sequence_number=1)

        await self.harness.call(self._batch, triggered_batch(batch))
        for received in batch:
            await self.harness.call(self._sdk_type, received)
            for function in self._single:
                await self.harness.call(function, triggered(received))
        return batch


def once_each(ids):
    return Counter((kind, id) for kind in KINDS for id in ids)


async def publish(hotel, *messages):
    async with hotel.services.service_bus().get_topic_sender("news") as sender:
        await sender.send_messages(list(messages))


@pytest.fixture(params=REPAIRS)
async def repair(hotel, request):
    """Let a consumer reject the messages m0 and m1. Yield a function that repairs them while the consumer runs."""
    name = request.param
    consumer = hotel.services.consumers[name].consumer

    async def work(receiver):
        async for received in receiver:
            body, properties = b"".join(received.body), properties_of(received)
            delivery = Delivery(source="news", message_id=received.message_id, body=body, properties=properties)
            outcome = await consumer.consume(as_first_sent(delivery)) if is_for(name, delivery) else None
            if isinstance(outcome, Rejected):
                await receiver.dead_letter_message(received, outcome.reason.value, outcome.description)
            else:
                await receiver.complete_message(received)

    def is_idle():
        counts = hotel.bus.statistics()["topics"]["news"]["subscriptions"][name]
        return counts["active"] == counts["locked"] == 0

    async def run():
        await hotel.cli(*REPAIRS[name])
        await eventually(is_idle, seconds=120)

    body = booking("1", fault="Refused")
    await publish(hotel, *(ServiceBusMessage(body, message_id=id, session_id="1") for id in ("m0", "m1")))

    session = "1" if name == "ledger" else None
    async with hotel.services.service_bus().get_subscription_receiver("news", name, session_id=session) as receiver:
        task = asyncio.create_task(work(receiver))
        await eventually(is_idle, seconds=120)
        yield run
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)


async def test_copies_and_their_copies_do_not_run_again_but_messages_that_inherit_their_properties_run(hotel, repair):
    await repair()  # The copies are rejected too.
    await hotel.rooms.commit("1", [Create("fixed", {"id": "fixed"})])
    await repair()
    assert await hotel.nights("1") == 2

    mailer = Mailer()
    _, _, *copies = await mailer.read(hotel)
    assert len({copy.message_id for copy in copies}) > 2
    assert mailer.runs == once_each(["m0", "m1"])

    new_ids = ["parcel", f"{copies[0].message_id}-1"]
    inherited = {"session_id": "2", "application_properties": properties_of(copies[0])}
    await publish(hotel, *(ServiceBusMessage(booking("2"), message_id=id, **inherited) for id in new_ids))
    await mailer.read(hotel)
    assert mailer.runs == once_each(["m0", "m1", *new_ids])
    assert mailer.harness.rejected() == []


@pytest.mark.parametrize("repair", ["billing"], indirect=True)
async def test_a_function_that_has_missed_the_original_runs_for_the_copy_under_the_original_id(hotel, repair):
    async with hotel.services.service_bus().get_subscription_receiver("news", "mail") as receiver:
        for _ in range(2):
            await receiver.complete_message(*await receiver.receive_messages(1, 30))
    await repair()

    mailer = Mailer()
    copies = await mailer.read(hotel)
    assert {copy.message_id for copy in copies}.isdisjoint(["m0", "m1"])
    assert mailer.runs == once_each(["m0", "m1"])
