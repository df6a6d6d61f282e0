"""A message that the code now accepts stays valid while another copy of it is making an external call."""

import asyncio
from contextlib import asynccontextmanager

import pytest
from azure.servicebus import ServiceBusMessage

from shared.app import IdempotentApp
from shared.idempotency import Delivery, Effect, Processed, Reason, Refused, UnitOfWork
from shared.operations.failed_messages.copies import redelivery
from shared.transports.parking import ParkedEvent, Position
from tests.support.console import console  # noqa: F401
from tests.support.consumers import changed_consumer
from tests.support.hotel import Booking, booking
from tests.support.hotel_sessions import settle_next
from tests.support.terminal import WHY
from tests.support.waiting import eventually

APP = f"{__name__}:app"
app = IdempotentApp(database="hotel")
rooms = app.container("rooms", partition_key="/room")
COMMON = {"container": rooms, "partition": "room", "effects": [Effect(name="charge")]}
BODY = booking("1")


async def refuse(message: Booking, work: UnitOfWork) -> None:
    raise Refused("No tariff.")


app.on_queue("bookings", function_name="bookings", **COMMON)(refuse)
app.on_queue("stays", function_name="stays", sessions=True, **COMMON)(refuse)
app.on_event_hub("doors", name="doors", function_name="doors", **COMMON)(refuse)
app.on_webhook("portal", function_name="portal", **COMMON)(refuse)


def delivery_to(consumer):
    return Delivery(source=consumer, message_id="m", body=BODY)


@asynccontextmanager
async def copy_in_progress(hotel, consumer):
    """Hold a copy in its external call until the block ends."""
    has_begun = asyncio.Event()
    may_end = asyncio.Event()

    async def charge(key):
        has_begun.set()
        await may_end.wait()

    async def book(message, work):
        await work.effect("charge", charge, request=message)

    worker = changed_consumer(hotel.services.consumers[consumer].consumer, handler=book)
    copy = asyncio.create_task(worker.consume(delivery_to(consumer)))
    await has_begun.wait()
    try:
        yield
    finally:
        may_end.set()
        assert isinstance(await copy, Processed)


async def reject_as_malformed(hotel, consumer):
    if consumer == "bookings":
        bus = hotel.services.service_bus()
        async with bus.get_queue_sender(consumer) as sender, bus.get_queue_receiver(consumer) as receiver:
            await sender.send_messages(ServiceBusMessage(BODY, message_id="m"))
            [received] = await receiver.receive_messages(1, 30)
            await receiver.dead_letter_message(received, "Malformed", "No.")
        return

    position = Position(hub="http/portal" if consumer == "portal" else consumer, partition="0", sequence_number=0)
    event = ParkedEvent(
        consumer=consumer, position=position, delivery=delivery_to(consumer), reason=Reason.MALFORMED, description="No."
    )
    await hotel.services.runtime.parking.park(event)


@pytest.mark.parametrize(
    ("consumer", "command"), [("bookings", "dead-letters"), ("doors", "parked"), ("portal", "parked")]
)
async def test_the_advice_is_to_resubmit_it_unchanged(hotel, console, consumer, command):  # noqa: F811
    await reject_as_malformed(hotel, consumer)
    [message] = (await hotel.cli.json(command, "list"))["messages"]
    name = message["name"]

    async with copy_in_progress(hotel, consumer):
        [group] = (await hotel.cli.json("status", code=1))["groups"]
        shown = await hotel.cli.json(command, "show", name)
        page = await console.get("/")
        for step in (group["next_step"], shown["next_step"]):
            assert step["arguments"][:-2] == [command, "resubmit", name]
        assert group["next_step"]["advice"] in page

        [result] = (await hotel.cli.json(command, "resubmit", name, "--dry-run"))["results"]
        assert result["outcome"] == "resubmitted"


async def test_a_webhook_event_stays_parked_until_the_copy_has_ended(hotel, monkeypatch):
    monkeypatch.setattr(redelivery, "RETRY_BUDGET", 0)
    await reject_as_malformed(hotel, "portal")
    async with copy_in_progress(hotel, "portal"):
        [result] = (await hotel.cli.json("parked", "resubmit", "m", *WHY, code=1))["results"]
    assert "Resubmit this one unchanged" in result["detail"]

    [result] = (await hotel.cli.json("parked", "resubmit", "m", *WHY))["results"]
    assert result["outcome"] == "already processed"


async def test_a_repeated_repair_waits_for_the_copy(hotel):
    bus = hotel.services.service_bus()
    async with bus.get_queue_sender("stays") as sender, bus.get_queue_receiver("stays", session_id="1") as receiver:
        await sender.send_messages(ServiceBusMessage(BODY, message_id="m", session_id="1"))
        await settle_next(hotel.services.consumers["stays"].consumer, receiver)

    async with copy_in_progress(hotel, "stays"):
        repair = asyncio.create_task(hotel.cli("sessions", "repair", "stays:1", *WHY))
        await eventually(lambda: repair.done() or hotel.counts("stays")[0], seconds=120)
    assert "The session is open" in (await repair).out
