"""Measure the CPU time per message in Microsoft's Functions worker, to estimate the throughput of an instance.

    python -m bench.deployed [--messages 200] [--batches 10] [--rounds 2]

`deployed_app.py` runs on the local services with the settings of a deployed app. Orders arrive through a Service Bus
queue, and stock movements arrive in batches from an event hub. Each table row (stage) adds one layer of the app, such
as the database or telemetry, so the difference between two rows is the cost of that layer. Only the worker process is
measured, including its telemetry export.
"""

import argparse
import asyncio
import itertools
import json
import shutil
import statistics
import sys
import tempfile
import uuid
from collections.abc import Awaitable, Callable, Mapping, Sequence
from pathlib import Path
from typing import Any

import aiohttp
from azure.eventhub.aio import EventHubProducerClient
from azure.eventhub.amqp import AmqpAnnotatedMessage
from azure.servicebus import ServiceBusMessage
from azure.servicebus.aio import ServiceBusClient

from local.stack import Stack

ROOT = Path(__file__).parents[1]
STAGES = {
    "worker": "an empty function",
    "handler": "+ library and handler, in memory",
    "database": "+ Cosmos DB SDK",
    "telemetry": "+ telemetry, default settings",
    "logs": "+ success logs",
}
ARTICLES = MOVEMENTS_PER_ARTICLE = 10
"""Each batch of 100 events contains ten stock movements for each of ten articles (SKUs)."""
SENT_AT_ONCE = 200
EXPORT_WAIT_SECONDS = 1.0
"""How long to wait after the last message for its telemetry to be exported."""
POLL_SECONDS = 0.5
MEMORY_GROWTH = 10
"""The second measurement of memory comes after this many times the messages of the first."""
TIMEOUT_SECONDS = 120.0
AS_DEPLOYED = {
    "OTEL_TRACES_SAMPLER": "microsoft.rate_limited",
    "OTEL_TRACES_SAMPLER_ARG": "5",
    "OTEL_METRIC_EXPORT_INTERVAL": "60000",
    "IDEMPOTENCY_LOG_EVERY_EVENT": "false",
}
"""The telemetry settings of a deployed app.

Spans and logs keep the short export interval of local runs, so that they are exported, and their CPU time is measured,
before the next measurement starts.
"""
FULL_BATCHES = {
    "AzureFunctionsJobHost__extensions__eventHubs__minEventBatchSize": "100",
    "AzureFunctionsJobHost__extensions__eventHubs__maxWaitTime": "00:00:02",
}
"""Host settings that produce full batches, as an event hub with a backlog does."""

type Send = Callable[[str, int], Awaitable[None]]
"""Sends the given number of messages to the named queue or event hub."""
type Costs = Mapping[str, Sequence[float]]
"""The CPU seconds per message in each round, by stage."""


def topology() -> dict[str, Any]:
    """Return the sample's `topology.json` with the extra queues and event hubs that this benchmark needs.

    There is one queue and one event hub for each entry in `STAGES`, and one of each for the memory test.
    """
    deployed: dict[str, Any] = json.loads((ROOT / "topology.json").read_text())
    for stage in (*STAGES, "memory"):
        deployed["queues"][f"orders-{stage}"] = deployed["queues"]["orders"]
        deployed["eventHubs"][f"movements-{stage}"] = deployed["eventHubs"]["stock-movements"] | {"partitionCount": 1}
    return deployed


def order(order_id: str) -> ServiceBusMessage:
    """Return an order with two line items."""
    lines = [{"sku": f"sku-{n}", "quantity": n, "unitPrice": "19.99"} for n in (1, 2)]
    body = {"orderId": order_id, "customerId": "C-1", "currency": "EUR", "lines": lines}
    return ServiceBusMessage(json.dumps(body | {"placedAt": "2026-01-31T12:00:00Z"}), message_id=f"{order_id}/placed")


def movement(movement_id: str, sku: str) -> AmqpAnnotatedMessage:
    """Return a stock movement that adds 1.5 units of an article."""
    body = {"movementId": movement_id, "sku": sku, "warehouse": "north", "quantity": "1.5"}
    return AmqpAnnotatedMessage(
        data_body=json.dumps(body | {"occurredAt": "2026-01-31T12:00:00Z"}).encode(),
        properties={"message_id": movement_id},
        annotations={},  # must not be None, because the SDK adds the partition key to it
    )


class Producer:
    """Sends messages and events with new ids."""

    def __init__(self, queues: ServiceBusClient, hubs: str) -> None:
        """`hubs` is the Event Hubs connection string."""
        self._queues = queues
        self._hubs = hubs
        self._ids = (f"{uuid.uuid4().hex[:8]}-{number}" for number in itertools.count())

    async def orders(self, queue: str, count: int) -> None:
        async with self._queues.get_queue_sender(queue) as sender:
            for ids in itertools.batched(itertools.islice(self._ids, count), SENT_AT_ONCE, strict=False):
                await sender.send_messages([order(id) for id in ids])

    async def movements(self, hub: str, count: int) -> None:
        """Send `count` stock movements in batches of `MOVEMENTS_PER_ARTICLE`, each batch for the next SKU in turn."""
        articles = list(itertools.islice(self._ids, ARTICLES))
        async with EventHubProducerClient.from_connection_string(self._hubs, eventhub_name=hub) as producer:
            for article in itertools.islice(itertools.cycle(articles), count // MOVEMENTS_PER_ARTICLE):
                batch = await producer.create_batch(partition_key=article)
                for id in itertools.islice(self._ids, MOVEMENTS_PER_ARTICLE):
                    batch.add(movement(id, article))
                await producer.send_batch(batch)


class Instance:
    """An HTTP client for the worker that is being measured."""

    def __init__(self, url: str, session: aiohttp.ClientSession) -> None:
        self._url = f"{url}/api/spent"
        self._session = session

    async def cost(self, send: Send, entity: str, count: int) -> float:
        """Send `count` messages. Return the CPU seconds per message."""
        before = await self._spent()
        await send(entity, count)
        async with asyncio.timeout(TIMEOUT_SECONDS):
            while (await self._spent())["done"].get(entity, 0) < before["done"].get(entity, 0) + count:  # noqa: ASYNC110 - polls another process
                await asyncio.sleep(POLL_SECONDS)
        await asyncio.sleep(EXPORT_WAIT_SECONDS)
        after = await self._spent()
        return float(after["seconds"] - before["seconds"]) / count

    async def memory(self) -> float:
        """The worker's peak resident memory in MiB."""
        return float((await self._spent())["memory"])

    async def _spent(self) -> dict[str, Any]:
        async with self._session.get(self._url) as response:
            return dict(await response.json(content_type=None))


async def measure_memory(instance: Instance, producer: Producer, orders: int, events: int) -> None:
    """Print the worker's peak memory after these numbers of orders and events, and after ten times as many.

    Call this before `measure`, which fills an in-memory store in the worker and would inflate the figures.
    """
    print("| messages so far | peak worker memory, MiB |\n|---|---|")
    sent = 0
    for loads in (1, MEMORY_GROWTH - 1):
        await instance.cost(producer.orders, "orders-memory", loads * orders)
        await instance.cost(producer.movements, "movements-memory", loads * events)
        sent += loads * (orders + events)
        print(f"| {sent:,} | {await instance.memory():.1f} |", flush=True)


async def measure(instance: Instance, send: Send, kind: str, count: int, rounds: int) -> Costs:
    """Measure the stages `rounds` times, alternately in forward and reverse order."""
    samples: dict[str, list[float]] = {stage: [] for stage in STAGES}
    for number in range(rounds + 1):
        for stage in list(STAGES)[:: -1 if number % 2 else 1]:
            cost = await instance.cost(send, f"{kind}-{stage}", count)
            if number:  # round 0 is a warm-up
                samples[stage].append(cost)
            print(".", end="", flush=True, file=sys.stderr)
    print(file=sys.stderr)
    return samples


def print_table(orders: Costs, events: Costs) -> None:
    print("\n| CPU ms per message | order from a queue | event in a batch of 100 |\n|---|---|---|")
    for stage, title in STAGES.items():
        cells = [f"{statistics.median(costs[stage]) * 1000:.2f}" for costs in (orders, events)]
        print(f"| {title} | {' | '.join(cells)} |")
    for stage, title in (("telemetry", "telemetry's share"), ("logs", "telemetry's share with success logs")):
        print(f"| {title} | {_share(orders, stage)} | {_share(events, stage)} |")


def _share(costs: Costs, stage: str) -> str:
    """Return the share of a stage's cost that the stage without telemetry lacks, with its range over the rounds."""
    percents = [100 * (1 - without / cost) for without, cost in zip(costs["database"], costs[stage], strict=True)]
    return f"{statistics.median(percents):z.0f}% ({min(percents):z.0f} to {max(percents):z.0f})"


async def run(messages: int, batches: int, rounds: int) -> None:
    with tempfile.TemporaryDirectory() as folder:
        place = Path(folder)
        shutil.copy(ROOT / "host.json", place)
        shutil.copy(ROOT / "bench/deployed_app.py", place / "function_app.py")
        (place / "topology.json").write_text(json.dumps(topology()))
        settings = AS_DEPLOYED | FULL_BATCHES | {"PYTHONPATH": str(ROOT)}
        parts: dict[str, Any] = {"topology": place / "topology.json", "azurite": True, "monitor": True}
        async with (
            Stack.running(app_dir=place, settings=settings, logs=place, **parts) as stack,
            ServiceBusClient.from_connection_string(stack.service_bus.connection_string) as queues,
            aiohttp.ClientSession() as session,
        ):
            producer = Producer(queues, stack.event_hubs.connection_string)
            instance = Instance(stack.host.url, session)
            movements = batches * ARTICLES * MOVEMENTS_PER_ARTICLE
            await measure_memory(instance, producer, messages, movements)
            orders = await measure(instance, producer.orders, "orders", messages, rounds)
            events = await measure(instance, producer.movements, "movements", movements, rounds)
    print_table(orders, events)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--messages", type=int, default=200, help="orders for each stage and round (default 200)")
    parser.add_argument(
        "--batches", type=int, default=10, help="batches of 100 movements per stage and round (default 10)"
    )
    parser.add_argument("--rounds", type=int, default=2, help="measured rounds, after one that warms up (default 2)")
    args = parser.parse_args()
    asyncio.run(run(args.messages, args.batches, args.rounds))


if __name__ == "__main__":
    main()
