"""With `identity=`, a claim has another id than the logs and the queue. Its retried message is still recognised."""

import logging
from dataclasses import replace
from datetime import UTC, datetime

import pytest
from azure.servicebus import ServiceBusMessage

from local.monitor import Monitor
from shared.idempotency import Delivery, Holding
from tests.operations.status.test_live import World
from tests.support.consumers import changed_consumer
from tests.support.hotel import booking
from tests.support.hotel_failures import leases_ended  # noqa: F401
from tests.support.terminal import choices, with_reason

APP = "tests.operations.tenants_app:app"
pytestmark = pytest.mark.usefixtures("leases_ended")


async def fail_after_charging(hotel, number):
    """Leave a claim with a completed call, and return the events that the consumer logs."""

    async def charge(key):
        return {"chargeId": "ch-1"}

    async def handler(message, work):
        await work.effect("charge", charge, request=None)
        raise KeyError

    events = []
    consumer = changed_consumer(hotel.services.consumers["bookings"].consumer, handler=handler)
    consumer = replace(consumer, holding=Holding(), hook=events.append)
    delivery = Delivery(source="bookings", message_id=f"broker-{number}", body=booking("7", number=number))
    with pytest.raises(KeyError):
        await consumer.consume(delivery, retry_budget=0)
    return events


async def close_what_status_offers(hotel):
    """Run each `effects close` that `status` prints, and return the identities that still have an open claim."""
    for group in (await hotel.cli.json("status", code=1))["groups"]:
        for step in choices(group["next_step"]):
            if step["arguments"][:2] == ["effects", "close"]:
                await hotel.cli.json(*with_reason(step["arguments"]))
    return (await hotel.cli.json("effects", "list", code=1))["items"]


async def test_a_queued_message_is_not_closed_but_an_abandoned_one_is(hotel):
    for number in (1, 2):
        await fail_after_charging(hotel, number)
    async with hotel.services.service_bus().get_queue_sender("bookings") as sender:
        await sender.send_messages(ServiceBusMessage(booking("7", number=1), message_id="broker-1"))

    [item] = await close_what_status_offers(hotel)

    assert item["message_id"] == "1"


async def test_a_message_that_is_logged_as_failing_is_listed_once(hotel, tmp_path, caplog):
    # A copy with another identity keeps the queue from being empty, so only the logs show that the message is retried.
    async with hotel.services.service_bus().get_queue_sender("bookings") as sender:
        await sender.send_messages(ServiceBusMessage(booking("7", number=9), message_id="broker-9"))
    events = await fail_after_charging(hotel, 1)
    await fail_after_charging(hotel, 2)

    async with Monitor.serving(directory=tmp_path) as monitor:
        caplog.set_level(logging.INFO, "idempotency.operators")  # A command sets this level, and caplog restores it.
        await World(caplog=caplog, monitor=monitor, logged_at=datetime.now(UTC)).log(events[-1])
        hotel.cli.settings["APPLICATIONINSIGHTS_CONNECTION_STRING"] = monitor.connection_string

        [item] = await close_what_status_offers(hotel)
        groups = (await hotel.cli.json("status", code=1))["groups"]

    assert [(group["reason"], group["message_id"]) for group in groups] == [("failing", "broker-1")]
    assert (item["message_id"], [step["arguments"] for step in choices(item["next_step"])]) == ("1", [["status"]])
