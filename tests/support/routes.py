"""The ways on which a message reaches an app of the `hotel` fixture.

Each route can `send` as a producer does, and `drain` what a command has resubmitted as the host does.
"""

import asyncio
import json
from contextlib import suppress
from unittest.mock import AsyncMock

import azure.functions as func
from azure.eventhub.aio import EventHubConsumerClient
from azure.functions.meta import Datum
from azure.functions.servicebus import ServiceBusMessageInConverter
from azure.servicebus import ServiceBusMessage

from shared.transports import event_hubs, service_bus, webhooks
from tests.support import event_batches
from tests.support.waiting import eventually


def triggered(received):
    """Convert a message as the host and the worker do. It counts as redelivered, so that its outputs are needed."""
    texts = {name.decode(): value.decode() for name, value in (received.application_properties or {}).items()}
    properties = Datum(json.dumps(texts), "json")
    metadata = {"MessageId": Datum(received.message_id, "string"), "DeliveryCount": Datum("2", "json")}
    metadata |= {"SequenceNumber": Datum(str(received.sequence_number), "json")}
    metadata |= {"EnqueuedTimeUtc": Datum(f"{received.enqueued_time_utc:%Y-%m-%dT%H:%M:%S}Z", "string")}
    metadata |= {"ApplicationProperties": properties, "UserProperties": properties}
    if received.session_id:
        metadata["SessionId"] = Datum(received.session_id, "string")
    return ServiceBusMessageInConverter.decode(Datum(b"".join(received.body), "bytes"), trigger_metadata=metadata)


class Route:
    command = "parked"
    """The command that lists the route's failed messages."""

    def __init__(self, hotel, name):
        self.hotel = hotel
        self.name = name

    async def failed(self):
        return (await self.hotel.cli.json(self.command, "list", "--consumer", self.name))["messages"]


class Queue(Route):
    command = "dead-letters"
    session_id = None

    async def send(self, body, id, **fields):
        message = ServiceBusMessage(json.dumps(body), message_id=id, session_id=self.session_id, **fields)
        async with self.hotel.services.service_bus().get_queue_sender(self.name) as sender:
            await sender.send_messages(message)
        await self.drain()

    async def drain(self):
        if not self.hotel.counts(self.name)[0]:
            return

        bus = self.hotel.services.service_bus()
        async with bus.get_queue_receiver(self.name, session_id=self.session_id) as receiver:
            while self.hotel.counts(self.name)[0]:
                [received] = await receiver.receive_messages(1, 30)
                if reason := await self.process(triggered(received)):
                    await receiver.dead_letter_message(received, reason)
                else:
                    await receiver.complete_message(received)

    async def process(self, message):
        """Return the reason for which the message is dead-lettered, if it is."""
        settlement = AsyncMock()
        await service_bus.consume(self.hotel.services.consumers[self.name], message, settlement)
        return settlement.dead_letter.call_args.args[1] if settlement.dead_letter.called else None


class Session(Queue):
    session_id = "session"


class OnceQueue(Queue):
    """The queue of a `once` function. A `TimeoutError` stands for a call whose outcome is unknown."""

    def __init__(self, hotel, name, function, crashes=lambda: False):
        """While `crashes` returns true, each message uses up its deliveries."""
        super().__init__(hotel, name)
        self._function = function
        self._crashes = crashes

    async def process(self, message):
        if self._crashes():
            return "MaxDeliveryCountExceeded"
        with suppress(TimeoutError):
            await asyncio.to_thread(self._function, message)
        return None


class Webhook(Route):
    async def send(self, body, id):
        event = {"specversion": "1.0", "id": id, "source": "/shop", "type": "refund", "data": body}
        headers = {"content-type": "application/cloudevents+json"}
        request = func.HttpRequest("POST", "/api/refunds", headers=headers, body=json.dumps(event).encode())
        assert (await webhooks.consume(self.hotel.services.consumers[self.name], request)).status_code < 300

    async def drain(self):
        """The command itself runs the handler."""


class Hub(Route):
    """`drain` needs a hub with one partition, and its connection in the commands' settings."""

    _sequence_number = 0

    async def send(self, body, id):
        await self._read(event_batches.Sent(body=json.dumps(body).encode(), message_id=id))

    async def _read(self, sent):
        declared = self.hotel.services.consumers[self.name]
        self._sequence_number += 1
        sent.enqueued_at = f"{declared.consumer.clock.now():%Y-%m-%dT%H:%M:%S}"
        batch = event_batches.batch(sent, first=self._sequence_number)
        await event_hubs.consume(declared, batch, event_batches.context())

    async def drain(self):
        copies = []

        async def keep(_partition, event):
            copies.append(event)

        connection = self.hotel.cli.settings["EventHubConnection"]
        options = {"eventhub_name": self.name, "load_balancing_interval": 0.1}  # Closing waits for one interval.
        async with EventHubConsumerClient.from_connection_string(connection, "$Default", **options) as client:
            count = (await client.get_partition_properties("0"))["last_enqueued_sequence_number"] + 1
            if not count:
                return
            receiving = asyncio.create_task(client.receive(keep, starting_position="-1"))
            await eventually(lambda: len(copies) == count)
        await receiving

        for copy in copies:
            properties = {name.decode(): value.decode() for name, value in copy.properties.items()}
            body = b"".join(copy.body)
            await self._read(event_batches.Sent(body=body, message_id=copy.message_id, properties=properties))
