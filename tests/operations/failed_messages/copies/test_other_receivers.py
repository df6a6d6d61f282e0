"""A receiver that follows "Receivers without this library" in docs/outbox.md applies no resubmitted copy."""

import re

import pytest
from azure.servicebus import ServiceBusMessage
from azure.servicebus.amqp import AmqpAnnotatedMessage, AmqpMessageBodyType

from local.event_hubs import EventHubs
from shared.app import IdempotentApp, Topology
from shared.idempotency import Create, Delivery, Reason
from shared.transports.parking import ParkedEvent, Position
from tests.docs.pages import path_of
from tests.support.amqp_types import receive
from tests.support.hotel import COMMON, book, booking
from tests.support.terminal import WHY

from ..once.test_once_copies import properties_of, publish, repair  # noqa: F401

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
app.on_event_hub("doors", function_name="doors", **COMMON)(book)

[PREFIX] = re.findall(r"Skip every message whose id starts with `(.+?)`", path_of("outbox.md").read_text())
EDITS = {"unchanged": (), "new id": ("--new-id", "other"), "new body": ("--body", "body.json")}
JMS_TYPE = b"x-opt-jms-msg-type"


def applied(message_ids):
    return {id for id in message_ids if not id.startswith(PREFIX)}


async def in_other_subscription(hotel):
    async with hotel.services.service_bus().get_subscription_receiver("news", "mail") as receiver:
        return await receiver.peek_messages(100, sequence_number=1)


async def dead_letter(hotel, message):
    await publish(hotel, message)
    async with hotel.services.service_bus().get_subscription_receiver("news", "billing") as receiver:
        [received] = await receiver.receive_messages(1, 30)
        await receiver.dead_letter_message(received, "Refused", "No.")
    [listed] = (await hotel.cli.json("dead-letters", "list", "--consumer", "billing"))["messages"]
    return listed["name"]


@pytest.fixture(params=EDITS)
def edit(request, tmp_path):
    (tmp_path / "body.json").write_bytes(booking("2"))
    return [tmp_path / word if word == "body.json" else word for word in EDITS[request.param]]


async def test_copies_of_either_repair_are_skipped_but_a_message_with_their_properties_is_not(hotel, repair):  # noqa: F811
    await hotel.rooms.commit("1", [Create("fixed", {"id": "fixed"})])
    await repair()
    *_, copy = await in_other_subscription(hotel)
    inherited = {"session_id": "2", "application_properties": properties_of(copy)}
    await publish(hotel, ServiceBusMessage(booking("2"), message_id="new", **inherited))

    ids = [message.message_id for message in await in_other_subscription(hotel)]
    assert (len(set(ids)), applied(ids)) == (5, {"m0", "m1", "new"})


async def test_an_edited_copy_on_a_topic_is_skipped(hotel, edit):
    name = await dead_letter(hotel, ServiceBusMessage(booking("1"), message_id="m", session_id="1"))
    await hotel.cli("dead-letters", "resubmit", name, *edit, *WHY)

    ids = [message.message_id for message in await in_other_subscription(hotel)]
    assert (len(set(ids)), applied(ids)) == (2, {"m"})


async def test_the_copy_of_a_jms_text_message_has_nothing_that_marks_it_as_text(hotel):
    text = AmqpAnnotatedMessage(
        value_body=booking("1").decode(), properties={"message_id": "ID:1", "group_id": "1"}, annotations={JMS_TYPE: 5}
    )
    await hotel.cli("dead-letters", "resubmit", await dead_letter(hotel, text), *WHY)

    original, copy = await in_other_subscription(hotel)
    assert JMS_TYPE in original.raw_amqp_message.annotations
    assert JMS_TYPE not in copy.raw_amqp_message.annotations
    assert (copy.body_type, copy.content_type) == (AmqpMessageBodyType.DATA, None)
    assert applied([original.message_id, copy.message_id]) == {"ID:1"}


async def test_a_copy_on_a_hub_is_skipped(hotel, edit):
    event = ParkedEvent(
        consumer="doors/$Default",
        position=Position(hub="doors", partition="0", sequence_number=0),
        delivery=Delivery(source="doors", message_id="m", body=booking("1")),
        reason=Reason.REFUSED,
        description="No.",
    )
    await hotel.services.runtime.parking.park(event)
    [parked] = (await hotel.cli.json("parked", "list"))["messages"]

    async with EventHubs.serving({"eventHubs": {"doors": {"partitionCount": 1, "messageRetention": "P1D"}}}) as hubs:
        hotel.cli.settings["EventHubConnection"] = hubs.connection_string
        await hotel.cli("parked", "resubmit", parked["name"], *edit, *WHY)
        copy = await receive(hubs.amqp_port, "doors/ConsumerGroups/$Default/Partitions/0")

    copy_id, *_ = copy.properties_list()
    assert applied(["m", copy_id]) == {"m"}
