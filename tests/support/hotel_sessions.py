"""Sends, settles and blocks the sessions of `tests.operations.stores_app`, with the real SDK."""

import asyncio
import json
from contextlib import AsyncExitStack, asynccontextmanager

import pytest
from azure.servicebus import ServiceBusMessage

from shared.idempotency import Create, Delivery, Rejected
from shared.transports.dead_letter_text import to_dead_letter
from shared.transports.event_formats.cloud_events import deliveries_in
from shared.transports.resubmission import as_first_sent
from tests.support.hotel import booking
from tests.support.waiting import eventually

STORES = pytest.mark.parametrize(
    ("queue", "container"), [("table-stays", "rooms"), ("hierarchical-stays", "hierarchical")]
)
QUEUE, SESSION = "table-stays", "table-stays:1"


async def settle_next(consumer, receiver):
    """Settle the next message as the function does, if one arrives within a second."""
    for message in await receiver.receive_messages(1, 1):
        properties = {name.decode(): value.decode() for name, value in (message.application_properties or {}).items()}
        delivery = Delivery(
            source=consumer.name,
            message_id=message.message_id,
            body=b"".join(message.body),
            properties=properties,
            content_type=message.content_type,
            session_id=message.session_id,
        )
        outcomes = await consumer.consume_all(deliveries_in(as_first_sent(delivery), None))
        if rejected := next((outcome for outcome in outcomes if isinstance(outcome, Rejected)), None):
            description = to_dead_letter(rejected.reason, rejected.description)
            await receiver.dead_letter_message(message, rejected.reason.value, description)
        else:
            await receiver.complete_message(message)


@asynccontextmanager
async def working(hotel, queue=QUEUE, *, sessions=("1",)):
    """Settle the messages of these sessions."""
    consumer = hotel.services.consumers[queue].consumer

    async def work(receiver):
        while True:
            await settle_next(consumer, receiver)

    def is_idle():
        counts = hotel.bus.statistics()["queues"][queue]
        return counts["active"] == counts["locked"] == 0

    async with AsyncExitStack() as stack:
        bus = hotel.services.service_bus()
        receivers = [await stack.enter_async_context(bus.get_queue_receiver(queue, session_id=id)) for id in sessions]
        tasks = [asyncio.create_task(work(receiver)) for receiver in receivers]
        try:
            yield
            await eventually(is_idle, seconds=120)
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)


async def send(hotel, *messages, queue=QUEUE):
    for message in messages:
        message.session_id = "1"
    async with hotel.services.service_bus().get_queue_sender(queue) as sender:
        await sender.send_messages(list(messages))


def batch_of(**bookings):
    """Return one message with a CloudEvent for each booking, by its id."""
    common = {"specversion": "1.0", "source": "/shop", "type": "booked"}
    events = [common | {"id": id, "data": data} for id, data in bookings.items()]
    return ServiceBusMessage(json.dumps(events), message_id="b", content_type="application/cloudevents-batch+json")


async def block(hotel, count, queue=QUEUE, **bodies):
    """Dead-letter `count` bookings, each of which needs all those before it. `bodies` replaces some, by their ids."""
    bodies = {f"m{n}": booking("1", after=n, fault="" if n else "Refused") for n in range(count)} | bodies
    async with working(hotel, queue):
        await send(hotel, *(ServiceBusMessage(body, message_id=id) for id, body in bodies.items()), queue=queue)
    [session] = (await hotel.cli.json("sessions", "list", code=1))["items"]
    return session


async def fix(hotel, container="rooms", partition="1"):
    await hotel.services.runtime.stores[container].commit(partition, [Create("fixed", {"id": "fixed"})])


async def next_step(hotel):
    [group] = (await hotel.cli.json("status", code=1))["groups"]
    return group["next_step"]
