"""An unfinished call is left to wait only if a broker's next delivery can finish its message."""

import logging
from datetime import UTC, datetime

import pytest
from azure.servicebus import ServiceBusMessage

from local.monitor import Monitor
from shared.idempotency import Delivery, Holding
from tests.support.consumers import changed_consumer
from tests.support.hotel import booking
from tests.support.hotel_failures import leases_ended  # noqa: F401
from tests.support.terminal import choices

from .test_live import World

pytestmark = pytest.mark.usefixtures("leases_ended")


async def fail_after_charging(hotel, name, id):
    async def charge(key):
        return {"chargeId": "ch-1"}

    async def handler(message, work):
        await work.effect("charge", charge, request=None)
        raise KeyError

    consumer = changed_consumer(hotel.services.consumers[name].consumer, handler=handler, holding=Holding())
    with pytest.raises(KeyError):
        await consumer.consume(Delivery(source=name, message_id=id, body=booking("7")), retry_budget=0)


async def offered(hotel):
    """Return the words of the commands that are offered for each message."""
    items = (await hotel.cli.json("effects", "list", code=1))["items"]
    return {
        item["message_id"]: {word for step in choices(item["next_step"]) for word in step["arguments"]}
        for item in items
    }


async def test_a_call_in_doubt_must_be_resolved_although_a_copy_is_queued(hotel):
    await fail_after_charging(hotel, "bookings", "uncommitted")
    await hotel.deliver(booking("8", fault="Uncertain"), "in doubt")
    async with hotel.services.service_bus().get_queue_sender("bookings") as sender:
        await sender.send_messages(ServiceBusMessage(booking("8", fault="Uncertain"), message_id="in doubt"))

    assert "resolve" in (await offered(hotel))["in doubt"]


@pytest.mark.parametrize(("name", "may_be_closed"), [("bookings", False), ("desk", True)])
async def test_a_logged_failure_means_a_retry_only_if_a_broker_has_the_message(
    hotel, tmp_path, caplog, name, may_be_closed
):
    """The log record has no key, so only its message id links it to the claim."""
    await fail_after_charging(hotel, name, "m")
    async with hotel.services.service_bus().get_queue_sender("bookings") as sender:
        await sender.send_messages(ServiceBusMessage(booking("9"), message_id="another"))

    async with Monitor.serving(directory=tmp_path) as monitor:
        caplog.set_level(logging.INFO, "idempotency")
        await World(caplog=caplog, monitor=monitor, logged_at=datetime.now(UTC)).fail(name)
        hotel.cli.settings["APPLICATIONINSIGHTS_CONNECTION_STRING"] = monitor.connection_string

        assert ("close" in (await offered(hotel))["m"]) is may_be_closed


async def test_explain_does_not_take_a_queues_declined_call_for_a_timers(hotel):
    await hotel.deliver(booking("7", fault="Declined"), "m")

    assert (await hotel.cli.json("explain", "m"))["next_steps"] == []
