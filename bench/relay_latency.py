"""How long it takes until others hear of what was published, through change feed, relay and broker.

    python -m bench.relay_latency [--messages 100]

The whole local stack runs the app as `make run` does. Customers are registered one after the other, at odd moments, and
the events about them are read from their event hub. A published message says when its handler ran; all processes share
a clock. Times are compared with the pause between two looks at the change feed, which the app sets. Beside it stands
what one trip over a queue takes here: from the sender to that handler.
"""

import argparse
import asyncio
import json
import random
import statistics
import sys
import tempfile
import time
from collections.abc import Sequence
from datetime import datetime
from pathlib import Path

from azure.cosmos.aio import CosmosClient
from azure.eventhub import EventData
from azure.eventhub.aio import EventHubConsumerClient, PartitionContext
from azure.servicebus import ServiceBusMessage
from azure.servicebus.aio import ServiceBusClient, ServiceBusSender

from local.stack import EMULATOR_KEY, Stack
from shared.app.triggers import FEED_POLL_MILLISECONDS

LONGEST_PAUSE = 2 * FEED_POLL_MILLISECONDS / 1000
"""Seconds between two messages, at most: every moment between two looks at the feed is met."""
ARRIVAL_SECONDS = 60.0
"""Within so long every event has arrived, or something is wrong."""
WARM_UP = 5
"""Messages that are not counted: workers start, connections open."""


async def register(sender: ServiceBusSender, customer_id: str) -> float:
    """Register a customer; answers when, in seconds since 1970."""
    body = {
        "customerId": customer_id,
        "name": "Ada",
        "email": "ada@example.com",
        "registeredAt": "2026-01-31T12:00:00Z",
    }
    sent = time.time()
    await sender.send_messages(ServiceBusMessage(json.dumps(body), message_id=customer_id))
    return sent


async def times(stack: Stack, count: int) -> tuple[dict[str, float], dict[str, float]]:
    """When each customer was registered, and when the event about it arrived."""
    sent: dict[str, float] = {}
    arrived: dict[str, float] = {}
    all_arrived = asyncio.Event()

    async def take(_: PartitionContext, event: EventData | None) -> None:
        if event:
            arrived[(event.partition_key or b"").decode()] = time.time()
        if len(arrived) == count:
            all_arrived.set()

    reader = EventHubConsumerClient.from_connection_string(
        stack.event_hubs.connection_string, consumer_group="$Default", eventhub_name="customer-events"
    )
    async with (
        reader,
        ServiceBusClient.from_connection_string(stack.service_bus.connection_string) as client,
        client.get_queue_sender("customers") as sender,
    ):
        reading = asyncio.create_task(reader.receive(take, starting_position="-1"))
        try:
            for n in range(count):
                sent[f"C-{n}"] = await register(sender, f"C-{n}")
                await asyncio.sleep(random.uniform(0, LONGEST_PAUSE))  # noqa: S311 - any moment will do
                print(".", end="", flush=True, file=sys.stderr)
            async with asyncio.timeout(ARRIVAL_SECONDS):
                await all_arrived.wait()
        finally:
            reading.cancel()
            await asyncio.gather(reading, return_exceptions=True)
    return sent, arrived


async def handled(stack: Stack) -> dict[str, float]:
    """When the handler of each customer ran, as the database has it."""
    async with CosmosClient(stack.cosmos.endpoint, EMULATOR_KEY) as client:
        customers = client.get_database_client("retail").get_container_client("customers")
        found = customers.query_items("SELECT c.customerId, c.stagedAt FROM c WHERE c.type = 'outbox'")
        return {each["customerId"]: datetime.fromisoformat(each["stagedAt"]).timestamp() async for each in found}


def row(name: str, seconds: Sequence[float]) -> str:
    median, late = statistics.median(seconds) * 1000, statistics.quantiles(seconds, n=20)[-1] * 1000
    return f"| {name} | {median:.0f} | {late:.0f} | {median / FEED_POLL_MILLISECONDS:.2f} |"


async def run(count: int) -> None:
    with tempfile.TemporaryDirectory() as logs:
        async with Stack.running(azurite=True, logs=Path(logs)) as stack:
            sent, arrived = await times(stack, WARM_UP + count)
            await asyncio.sleep(LONGEST_PAUSE)  # the last is marked after it has arrived
            began = await handled(stack)
    print(file=sys.stderr)
    counted = list(sent)[WARM_UP:]
    there = [began[each] - sent[each] for each in counted]
    onwards = [arrived[each] - began[each] for each in counted]
    print("| way | median, ms | 95 of 100 within, ms | median in poll delays |")
    print("|---|---|---|---|")
    print(row("a message from its sender to the handler", there))
    print(row("what it causes, from the handler to the next reader", onwards))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--messages", type=int, default=100, help="messages that are measured (default 100)")
    asyncio.run(run(parser.parse_args().messages))


if __name__ == "__main__":
    main()
