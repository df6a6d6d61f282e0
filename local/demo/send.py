"""`make send`: an order, a copy of it, an invalid order and ten events to the app of `make up`, with the results."""

import argparse
import asyncio
import sys
from collections.abc import Sequence
from time import time

import aiohttp
from azure.core.exceptions import AzureError
from azure.eventhub import EventData
from azure.eventhub.aio import EventHubProducerClient
from azure.servicebus import ServiceBusMessage
from azure.servicebus.aio import ServiceBusClient

from local.stack import ControlFailed
from local.stack.whereabouts import Whereabouts, read

from .orders.plan import Message
from .samples import SKU, Samples, draw
from .standstill import Standstill
from .stream.events import Event
from .stream.plan import HUB
from .traces import Traces

JSON = "application/json"

TENTHS = 10
"""Of a second make a number that no other call has."""

SECONDS = 60.0
"""For all of it; a few are usual."""


def main() -> int:
    """Exit code 0: all was sent and has come to its end; 1: nothing runs, or something failed."""
    parser = argparse.ArgumentParser(prog="python -m local.demo.send", description=__doc__)
    parser.add_argument("--again", type=int, help="resend the messages of an earlier call, which printed this number")
    given = parser.parse_args()
    try:
        where = read()
    except FileNotFoundError:
        print("The app is not running. Start it with `make up` in another terminal.", file=sys.stderr)
        return 1
    number = int(time() * TENTHS) if given.again is None else given.again
    try:
        asyncio.run(send(where, draw(number, again=given.again is not None)))
    except (AzureError, ControlFailed, Standstill, aiohttp.ClientError, OSError) as failure:  # TimeoutError is one
        print(f"{type(failure).__name__}: {failure}".rstrip(": "), file=sys.stderr)
        return 1
    return 0


async def send(where: Whereabouts, samples: Samples) -> None:
    """Send all and print it, and what became of it. Raises TimeoutError, and what clients raise."""
    async with asyncio.timeout(SECONDS), Traces.of(where) as traces:
        before = await traces.look(samples)
        for message, why in samples.messages:
            print(f"to queue {message.queue}, message id {message.message_id}   {why}\n  {message.body.decode()}")
        await _send_messages(where, [message for message, _ in samples.messages])
        print(f"to hub {HUB}, partition key {SKU}, {len(samples.events)} events, message id as movementId")
        for event in samples.events:
            print(f"  {event.body.decode()}")
        await _send_events(where, samples.events)
        print("\nResults")
        async for line in traces.until_done(samples, before):
            print(line, flush=True)


async def _send_messages(where: Whereabouts, messages: Sequence[Message]) -> None:
    connection = where.settings["ServiceBusConnection"]
    async with ServiceBusClient.from_connection_string(connection) as client:
        for message in messages:
            async with client.get_queue_sender(message.queue) as sender:
                sent = ServiceBusMessage(message.body, message_id=message.message_id, content_type=JSON)
                await sender.send_messages(sent)


async def _send_events(where: Whereabouts, events: Sequence[Event]) -> None:
    connection = where.settings["EventHubConnection"]
    async with EventHubProducerClient.from_connection_string(connection, eventhub_name=HUB) as producer:
        together = await producer.create_batch(partition_key=SKU)
        for event in events:
            sent = EventData(event.body)
            sent.message_id = event.message_id or ""
            sent.content_type = JSON
            together.add(sent)
        await producer.send_batch(together)


if __name__ == "__main__":
    sys.exit(main())
