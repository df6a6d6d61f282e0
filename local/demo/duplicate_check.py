"""Checks that one duplicate is absorbed by whichever host runs the sample against the services of `dev`."""

import asyncio
import json
import sys
import time
from contextlib import aclosing
from pathlib import Path
from random import Random

import aiohttp

from local import platforms
from local.stack import ServiceBus
from local.stack.channel import Channel

from .bus import Bus
from .database import cosmos_client
from .messages import Order
from .topology import Topology

DEV_SETTINGS = Path(".idempotent-consumers/settings.json")
QUEUE = "orders"
SECONDS = 240.0
"""Core Tools downloads its extension bundle before the first trigger listens."""
POLL_SECONDS = 0.2


async def order_versions(settings_file: Path) -> list[str]:
    """Have one order completed twice, and return its document's etag after each delivery. Raises TimeoutError."""
    dev = json.loads(await asyncio.to_thread(settings_file.read_bytes))
    topology = Topology()
    order = Order.draw(int(time.time()), Random())  # noqa: S311 - any order will do

    async with (
        asyncio.timeout(SECONDS),
        aiohttp.ClientSession() as session,
        cosmos_client(dev["Values"]["CosmosConnection"]) as cosmos,
    ):
        channel = Channel("service-bus", dev["Controls"]["service-bus"], session)
        broker = ServiceBus(dev["Values"]["ServiceBusConnection"], channel)
        orders = cosmos.get_database_client(topology.database).get_container_client("orders")

        etags = []
        for _delivery in range(2):
            await _deliver(order, broker, topology)
            etags.append((await orders.read_item(order.id, order.id))["_etag"])
        return etags


async def _deliver(order: Order, broker: ServiceBus, topology: Topology) -> None:
    # Within its window the broker would drop the copy, and the app would never see it.
    await broker.advance_clock(topology.past_duplicate_detection(QUEUE))
    completed = (await broker.statistics())[QUEUE].completed

    async with aclosing(Bus(broker, topology)) as bus:
        await bus.send(order.message())
    while (await broker.statistics())[QUEUE].completed == completed:  # noqa: ASYNC110 - polls another process
        await asyncio.sleep(POLL_SECONDS)


if __name__ == "__main__":
    platforms.bypass_proxy_for_loopback()
    try:
        first, second = asyncio.run(order_versions(DEV_SETTINGS))
    except TimeoutError:
        sys.exit(f"The host did not complete both deliveries within {SECONDS:.0f} s.")
    if first != second:
        sys.exit("The duplicate wrote the order again.")
    print("Both deliveries were completed, and the order was written once.")
