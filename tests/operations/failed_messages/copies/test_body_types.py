"""A dead letter whose AMQP body the host cannot bind gets advice on that body, which leads to its processing."""

import json
from datetime import timedelta

import azure.functions as func
import pytest
from azure.servicebus.amqp import AmqpAnnotatedMessage, AmqpMessageBodyType

from local.amqp import Section, encode_section
from shared.app import IdempotentApp, Topology
from tests.support.amqp_types import message, send
from tests.support.console import console  # noqa: F401
from tests.support.hotel import book, booking
from tests.support.hotel_sessions import fix, settle_next, working
from tests.support.terminal import with_reason

APP = f"{__name__}:app"
TEXT = {"value_body": booking("1").decode()}
MAP = {"value_body": {"room": "1"}}
SEQUENCE = {"sequence_body": [["1", 1]]}
DATA = {"data_body": booking("1")}

app = IdempotentApp(database="hotel", topology=Topology.from_json({"queues": {"binary": {}, "text": {}}}))
OPTIONS = {"container": app.container("rooms", partition_key="/room"), "partition": "room"}
app.on_queue("bookings", function_name="bookings", **OPTIONS)(book)
app.on_queue("stays", function_name="stays", sessions=True, **OPTIONS)(book)
app.on_subscription("news", "billing", function_name="billing", **OPTIONS)(book)


@app.service_bus_queue_trigger("message", "ServiceBusConnection", "binary", data_type=func.DataType.BINARY)
@app.once("binary", identity=lambda message: json.loads(message.get_body())["room"], in_doubt="repeat")
def as_binary(message: func.ServiceBusMessage): ...


@app.service_bus_queue_trigger("message", "ServiceBusConnection", "text")
@app.once("text", identity=lambda message: json.loads(message.get_body())["room"], in_doubt="repeat")
def as_text(message: func.ServiceBusMessage): ...


@pytest.fixture(autouse=True)
def _whole_app(hotel):
    """The console needs the app's functions to find the triggers of `once`."""
    hotel.services.app = app


def receiver_of(hotel, path):
    bus = hotel.services.service_bus()
    if "/" in path:
        return bus.get_subscription_receiver(*path.split("/"))
    return bus.get_queue_receiver(path, session_id="1" if path == "stays" else None)


async def exhaust(hotel, path, body, id="m", reason="MaxDeliveryCountExceeded"):
    """Dead-letter a message as Service Bus does after the host has abandoned each of its deliveries."""
    name = path.partition("/")[0]
    properties = {"message_id": id, "group_id": "1" if path == "stays" else None}
    bus = hotel.services.service_bus()
    async with (bus.get_queue_sender if name == path else bus.get_topic_sender)(name) as sender:
        await sender.send_messages(AmqpAnnotatedMessage(**body, properties=properties))

    async with receiver_of(hotel, path) as receiver:
        [first] = await receiver.receive_messages(1, 30)
        await receiver.dead_letter_message(first, reason, "Message could not be consumed after 10 delivery attempts.")


async def groups(hotel):
    return (await hotel.cli.json("status", code=1))["groups"]


async def follow(hotel, path, step, corrected=None):
    """Run the step's command, and check that its copy has a body that every trigger can bind."""
    await hotel.cli.json(*(corrected if word == "FILE" else word for word in with_reason(step["arguments"])))
    async with receiver_of(hotel, path) as receiver:
        [copy] = await receiver.peek_messages(1)
        assert (copy.body_type, json.loads(str(copy))["room"]) == (AmqpMessageBodyType.DATA, "1")
        if path in hotel.services.consumers:
            await settle_next(hotel.services.consumers[path].consumer, receiver)


@pytest.mark.parametrize(
    ("path", "body", "named"),
    [
        ("bookings", TEXT, "JMS TextMessage"),
        ("bookings", MAP, "an AMQP value."),
        ("bookings", SEQUENCE, "an AMQP sequence"),
        ("news/billing", TEXT, "JMS TextMessage"),
        ("stays", TEXT, "JMS TextMessage"),
        ("binary", TEXT, "JMS TextMessage"),
        ("text", MAP, "an AMQP value."),
    ],
    ids=["string", "map", "sequence", "subscription", "session", "once binary", "once text"],
)
async def test_the_advice_names_the_type_and_delivers_it(hotel, console, tmp_path, path, body, named):  # noqa: F811
    await exhaust(hotel, path, body)
    [group] = await groups(hotel)
    shown = await hotel.cli.json("dead-letters", "show", f"{path}:1")
    listing = await hotel.cli.json("dead-letters", "list")
    assert named in listing["messages"][0]["description"]
    page = await console.get(f"/dead-letters/one?name={path}:1")
    for text in (str(group), str(shown), page):
        assert (named in text, "BytesMessage" in text, "outage" in text) == (True, True, False)
        assert ("#jms-text-messages" in text) == (body is TEXT)
        assert "traceback" not in text.lower()

    (corrected := tmp_path / "body").write_bytes(booking("1"))
    await follow(hotel, path, group["next_step"], corrected)
    assert await hotel.nights("1") == (1 if path in hotel.services.consumers else 0)


@pytest.mark.parametrize(
    ("path", "body", "reason"),
    [
        ("bookings", DATA, "MaxDeliveryCountExceeded"),
        ("text", TEXT, "MaxDeliveryCountExceeded"),
        ("bookings", TEXT, "Refused"),
    ],
    ids=["data", "once text", "seen by the app"],
)
async def test_a_body_that_was_bound_is_not_blamed(hotel, path, body, reason):
    await exhaust(hotel, path, body, reason=reason)
    [group] = await groups(hotel)
    assert ("AMQP" in str(group), "BytesMessage" in str(group)) == (False, False)


async def test_a_null_value_is_not_blamed(hotel):
    await send(hotel.bus.amqp_port, "bookings", message("m", {}, encoded_body=encode_section(Section.VALUE, None)))
    hotel.bus.advance(timedelta(days=15).total_seconds())
    [group] = await groups(hotel)
    assert "AMQP" not in str(group)


async def test_an_outage_and_a_body_in_one_queue_get_their_own_advice(hotel):
    await exhaust(hotel, "bookings", DATA)
    await exhaust(hotel, "bookings", TEXT, "n")
    advice = [group["next_step"]["advice"] for group in await groups(hotel)]
    assert [("outage" in text, "BytesMessage" in text) for text in advice] == [(True, False), (False, True)]


async def test_a_repair_delivers_an_awaited_message_that_was_sent_again_as_a_value(hotel):
    body = booking("1", fault="Refused")
    await hotel.deliver(body, "m", "stays", session_id="1")
    await exhaust(hotel, "stays", {"value_body": body.decode()})
    await fix(hotel)

    [group] = await groups(hotel)
    step = group["next_step"]
    assert (step["arguments"][:2], "BytesMessage" in step["advice"]) == (["sessions", "repair"], True)
    async with working(hotel, "stays"):
        await hotel.cli.json(*with_reason(step["arguments"]))
    assert await hotel.nights("1") == 1
