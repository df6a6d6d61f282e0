"""Checks that one duplicate is absorbed by whichever host runs the sample against `make services` or `make up`."""

import asyncio
import sys
import time

import aiohttp
from azure.cosmos.aio import CosmosClient
from azure.servicebus import ServiceBusMessage
from azure.servicebus.aio import ServiceBusClient

from local.stack import ServiceBus
from local.stack.channel import Channel
from local.stack.whereabouts import Whereabouts, read

from .samples import draw

SECONDS = 240.0
"""Core Tools downloads its extension bundle before the first trigger listens."""
PAST_DUPLICATE_DETECTION = 601
"""Seconds. Within its window the broker would drop the copy, and the app would never see it."""
POLL_SECONDS = 0.2


async def order_versions(where: Whereabouts) -> list[str]:
    """Have one order completed twice, and return its document's etag after each delivery. Raises TimeoutError."""
    message, _ = draw(int(time.time())).messages[0]
    order_id = str(message.message_id).partition("/")[0]
    connection = where.settings["ServiceBusConnection"]
    etags = []
    async with (
        asyncio.timeout(SECONDS),
        aiohttp.ClientSession() as session,
        ServiceBusClient.from_connection_string(connection) as client,
        client.get_queue_sender(message.queue) as sender,
        CosmosClient.from_connection_string(where.settings["CosmosConnection"]) as cosmos,
    ):
        broker = ServiceBus(connection, Channel("service-bus", where.controls["service-bus"], session))
        orders = cosmos.get_database_client("retail").get_container_client("orders")
        for _delivery in range(2):
            await broker.advance_clock(PAST_DUPLICATE_DETECTION)
            completed = (await broker.statistics())[message.queue].completed
            await sender.send_messages(ServiceBusMessage(message.body, message_id=message.message_id))
            while (await broker.statistics())[message.queue].completed == completed:  # noqa: ASYNC110 - another process
                await asyncio.sleep(POLL_SECONDS)
            etags.append((await orders.read_item(order_id, order_id))["_etag"])
    return etags


if __name__ == "__main__":
    try:
        first, second = asyncio.run(order_versions(read()))
    except TimeoutError:
        sys.exit(f"The host did not complete both deliveries within {SECONDS:.0f} s.")
    if first != second:
        sys.exit("The duplicate wrote the order again.")
    print("Both deliveries were completed, and the order was written once.")
