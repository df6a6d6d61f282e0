"""Checks that one duplicate is absorbed by whichever host runs the sample against `make services` or `make up`."""

import asyncio
import sys
import time
from random import Random

from local import platforms
from local.stack.whereabouts import Whereabouts, read

from .messages import Order
from .send import QUEUE, Services

SECONDS = 240.0
"""Core Tools downloads its extension bundle before the first trigger listens."""
POLL_SECONDS = 0.2


async def order_versions(where: Whereabouts) -> list[str]:
    """Have one order completed twice, and return its document's etag after each delivery. Raises TimeoutError."""
    order = Order.draw(int(time.time()), Random())  # noqa: S311 - any order will do
    etags = []
    async with asyncio.timeout(SECONDS), Services.connect(where) as services:
        orders = services.database.get_container_client("orders")
        for _delivery in range(2):
            # Within its window the broker would drop the copy, and the app would never see it.
            await services.broker.advance_clock(services.topology.past_duplicate_detection(QUEUE))
            completed = (await services.queue()).completed
            await services.bus.send(order.message())
            while (await services.queue()).completed == completed:  # noqa: ASYNC110 - polls another process
                await asyncio.sleep(POLL_SECONDS)
            etags.append((await orders.read_item(order.id, order.id))["_etag"])
    return etags


if __name__ == "__main__":
    platforms.bypass_proxy_for_loopback()
    try:
        first, second = asyncio.run(order_versions(read()))
    except TimeoutError:
        sys.exit(f"The host did not complete both deliveries within {SECONDS:.0f} s.")
    if first != second:
        sys.exit("The duplicate wrote the order again.")
    print("Both deliveries were completed, and the order was written once.")
