"""`make send`: an order, a copy of it, an invalid order and ten events to the app of `make up`, with the results."""

import argparse
import asyncio
import json
import sys
from collections.abc import AsyncIterator
from contextlib import aclosing, asynccontextmanager
from dataclasses import dataclass
from decimal import Decimal
from random import Random
from time import time
from typing import Any, Self

import aiohttp
from azure.core.exceptions import AzureError
from azure.cosmos.aio import DatabaseProxy
from azure.cosmos.exceptions import CosmosResourceNotFoundError
from azure.eventhub.aio import EventHubProducerClient

from local.stack import ControlFailed, QueueStatistics, ServiceBus
from local.stack.channel import Channel
from local.stack.whereabouts import Whereabouts, read

from .bus import Bus
from .database import business_fields, cosmos_client
from .hubs import send_batch
from .messages import Movement, Order
from .topology import Topology
from .waiting import Stalled, until

QUEUE = "orders"
HUB = "stock-movements"
SKU = "tea-m"
EVENTS = 10
CUSTOMERS = 10
DEADLINE_SECONDS = 60.0


def main() -> int:
    """Exit code 0: everything was sent and handled; 1: the app is not running, or something failed."""
    parser = argparse.ArgumentParser(prog="python -m local.demo.send", description=__doc__)
    parser.add_argument("--again", type=int, help="resend the messages of an earlier call, which printed this number")
    again = parser.parse_args().again
    try:
        where = read()
    except FileNotFoundError:
        print("The app is not running. Start it with `make up` in another terminal.", file=sys.stderr)
        return 1
    number = int(time() * 10) if again is None else again  # Tenths of a second differ between calls.
    try:
        asyncio.run(send(where, number, again=again is not None))
    except (AzureError, ControlFailed, Stalled, aiohttp.ClientError, OSError) as error:
        print(f"{type(error).__name__}: {error}".rstrip(": "), file=sys.stderr)
        return 1
    return 0


@dataclass(frozen=True, slots=True)
class Services:
    """Clients of the services of `make up`."""

    topology: Topology
    broker: ServiceBus
    bus: Bus
    database: DatabaseProxy

    @classmethod
    @asynccontextmanager
    async def connect(cls, where: Whereabouts) -> AsyncIterator[Self]:
        topology = Topology()
        async with aiohttp.ClientSession() as session, cosmos_client(where.settings["CosmosConnection"]) as cosmos:
            channel = Channel("service-bus", where.controls["service-bus"], session)
            broker = ServiceBus(where.settings["ServiceBusConnection"], channel)
            async with aclosing(Bus(broker, topology)) as bus:
                yield cls(topology, broker, bus, cosmos.get_database_client(topology.database))

    async def queue(self) -> QueueStatistics:
        return (await self.broker.statistics())[QUEUE]

    async def read(self, container: str, item: str, partition: str) -> dict[str, Any]:
        """Empty if the document does not exist."""
        try:
            return await self.database.get_container_client(container).read_item(item, partition)
        except CosmosResourceNotFoundError:
            return {}

    async def counted_movements(self) -> int:
        level = await self.read("stock", "level", SKU)
        return int(level.get("count", 0))


async def send(where: Whereabouts, number: int, *, again: bool = False) -> None:
    """Send the messages of this number, which are the same each time, and print them and their results."""
    random = Random(number)  # noqa: S311 - the number must reproduce the messages
    order = Order.draw(number, random, CUSTOMERS)
    invalid = Order.draw(number + 1, random, CUSTOMERS).message_without_price()
    messages = {
        "an order": order.message(),
        "a duplicate": order.message(),
        "an invalid order: a line has no price": invalid,
    }
    quantities = [Decimal(random.randint(1, 99)).scaleb(-1) for _ in range(EVENTS)]
    events = [Movement(f"m-{number}-{n}", SKU, "north", quantity).event() for n, quantity in enumerate(quantities)]

    async with (
        asyncio.timeout(DEADLINE_SECONDS),
        Services.connect(where) as services,
        EventHubProducerClient.from_connection_string(where.settings["EventHubConnection"], eventhub_name=HUB) as hub,
    ):
        before = await services.queue()
        expected_movements = await services.counted_movements() + (0 if again else EVENTS)
        for label, message in messages.items():
            print(f"to queue {QUEUE}, message id {message.id}   {label}\n  {message.body.decode()}")
        await services.bus.send(*messages.values())
        print(f"to hub {HUB}, partition key {SKU}, {EVENTS} events, message id as movementId")
        for event in events:
            print(f"  {event.body.decode()}")
        await send_batch(hub, events)

        print("\nResults", flush=True)
        await until(services.queue, lambda now: now.sent >= before.sent + len(messages) and not now.waiting)
        after = await services.queue()
        for name in ("sent", "dropped_as_duplicate", "completed", "dead_lettered"):
            print(f"  messages {name.replace('_', ' ')}: {getattr(after, name) - getattr(before, name)}")
        _show("the order", await services.read("orders", order.id, order.id))
        for each in await services.bus.dead_letters(QUEUE):
            if each.message_id in (order.message().id, invalid.id):
                reason = f"{each.dead_letter_reason}: {each.dead_letter_error_description}"
                print(f"  {each.message_id} in {QUEUE}/$DeadLetterQueue: {reason}", flush=True)
        await until(services.counted_movements, lambda now: now >= expected_movements)
        _show(f"the stock level of {SKU}", await services.read("stock", "level", SKU))

        advance = json.dumps({"advance": round(services.topology.past_duplicate_detection)})
        print(
            "\nService Bus drops duplicates for ten minutes. After that, and always on Event\n"
            "Hubs, the deduplication marker absorbs them. To see it, advance the broker's\n"
            "clock and resend:\n"
            f"  curl -d '{advance}' {services.broker.channel.base}/clock\n"
            f"  make send AGAIN={number}"
        )


def _show(label: str, document: dict[str, Any]) -> None:
    text = json.dumps(business_fields(document), ensure_ascii=False) if document else "(not found)"
    print(f"  {label} in the database: {text}", flush=True)


if __name__ == "__main__":
    sys.exit(main())
