"""How many messages does one instance take? Microsoft's worker runs the app, and says what processor time it spends.

    python -m bench.deployed [--messages 200] [--batches 10] [--rounds 2]

The local stack runs `deployed_app.py` with the settings of a deployment: orders come through a Service Bus queue, stock
movements in batches from an event hub. Stage by stage more of the app takes part, so the difference between two rows is
what a part of it costs. Counted is the processor time of the worker's process alone, with all that it logs and sends.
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
    "telemetry": "+ telemetry, deployed defaults",
    "logs": "+ success logs",
}
ARTICLES = TOGETHER = 10
"""The movements of each hundred are ten of each of ten articles."""
SETTLED_SECONDS = 1.0
"""After the last message: what is told of it is sent by then."""
LOOK_SECONDS = 0.5
PATIENCE_SECONDS = 120.0
AS_DEPLOYED = {
    "OTEL_TRACES_SAMPLER": "microsoft.rate_limited",
    "OTEL_TRACES_SAMPLER_ARG": "5",
    "OTEL_METRIC_EXPORT_INTERVAL": "60000",
    "IDEMPOTENCY_LOG_EVERY_EVENT": "false",
}
"""The defaults in Azure. Only the export of spans and logs stays early, so that it counts for the right stage."""
FULL_BATCHES = {
    "AzureFunctionsJobHost__extensions__eventHubs__minEventBatchSize": "100",
    "AzureFunctionsJobHost__extensions__eventHubs__maxWaitTime": "00:00:02",
}
"""As of a hub in which more events wait than an invocation takes."""

type Send = Callable[[str, int], Awaitable[None]]
"""So many messages to a queue, or events to a hub."""


def topology() -> dict[str, Any]:
    """The deployed one, and a queue and a hub for each stage."""
    deployed: dict[str, Any] = json.loads((ROOT / "topology.json").read_text())
    for stage in (*STAGES, "memory"):
        deployed["queues"][f"orders-{stage}"] = deployed["queues"]["orders"]
        deployed["eventHubs"][f"movements-{stage}"] = deployed["eventHubs"]["stock-movements"] | {"partitionCount": 1}
    return deployed


def order(order_id: str) -> ServiceBusMessage:
    """An order of two lines."""
    lines = [{"sku": f"sku-{n}", "quantity": n, "unitPrice": "19.99"} for n in (1, 2)]
    body = {"orderId": order_id, "customerId": "C-1", "currency": "EUR", "lines": lines}
    return ServiceBusMessage(json.dumps(body | {"placedAt": "2026-01-31T12:00:00Z"}), message_id=f"{order_id}/placed")


def movement(movement_id: str, sku: str) -> AmqpAnnotatedMessage:
    """One and a half of an article come in."""
    body = {"movementId": movement_id, "sku": sku, "warehouse": "north", "quantity": "1.5"}
    return AmqpAnnotatedMessage(
        data_body=json.dumps(body | {"occurredAt": "2026-01-31T12:00:00Z"}).encode(),
        properties={"message_id": movement_id},
        annotations={},  # where the SDK puts the partition key
    )


class Producer:
    """Sends what nobody has seen before."""

    def __init__(self, queues: ServiceBusClient, hubs: str) -> None:
        """`hubs`: connection string of the event hubs."""
        self._queues = queues
        self._hubs = hubs
        self._ids = (f"{uuid.uuid4().hex[:8]}-{number}" for number in itertools.count())

    async def orders(self, queue: str, count: int) -> None:
        """So many orders to a queue."""
        async with self._queues.get_queue_sender(queue) as sender:
            await sender.send_messages([order(id) for id in itertools.islice(self._ids, count)])

    async def movements(self, hub: str, count: int) -> None:
        """So many movements, `TOGETHER` of an article and then of the next, to an event hub."""
        articles = list(itertools.islice(self._ids, ARTICLES))
        async with EventHubProducerClient.from_connection_string(self._hubs, eventhub_name=hub) as producer:
            for article in itertools.islice(itertools.cycle(articles), count // TOGETHER):
                batch = await producer.create_batch(partition_key=article)
                for id in itertools.islice(self._ids, TOGETHER):
                    batch.add(movement(id, article))
                await producer.send_batch(batch)


class Instance:
    """The worker that is measured."""

    def __init__(self, url: str, session: aiohttp.ClientSession) -> None:
        self._url = f"{url}/api/spent"
        self._session = session

    async def cost(self, send: Send, entity: str, count: int) -> tuple[float, float]:
        """Processor seconds for each of so many messages, and how many came in an invocation."""
        before = await self._spent()
        await send(entity, count)
        async with asyncio.timeout(PATIENCE_SECONDS):
            while (await self._spent())["done"].get(entity, 0) < before["done"].get(entity, 0) + count:  # noqa: ASYNC110 - another process
                await asyncio.sleep(LOOK_SECONDS)
        await asyncio.sleep(SETTLED_SECONDS)
        after = await self._spent()
        calls = after["calls"][entity] - before["calls"].get(entity, 0)
        return (after["seconds"] - before["seconds"]) / count, count / calls

    async def memory(self) -> float:
        """The worker's peak resident memory in MiB."""
        return float((await self._spent())["memory"])

    async def _spent(self) -> dict[str, Any]:
        async with self._session.get(self._url) as answer:
            return dict(await answer.json(content_type=None))


async def measure_memory(instance: Instance, producer: Producer, orders: int, events: int) -> None:
    """Print the worker's memory over ten equal loads. Runs before the stage that keeps documents in memory."""
    print("| orders | events | peak worker memory, MiB |\n|---|---|---|")
    for load in range(1, 11):
        await instance.cost(producer.orders, "orders-memory", orders)
        await instance.cost(producer.movements, "movements-memory", events)
        print(f"| {load * orders:,} | {load * events:,} | {await instance.memory():.1f} |", flush=True)


async def measure(instance: Instance, send: Send, kind: str, count: int, rounds: int) -> None:
    """Let the stages take turns, each round the other way round, and print a table."""
    seen: dict[str, list[tuple[float, float]]] = {stage: [] for stage in STAGES}
    for number in range(rounds + 1):
        for stage in list(STAGES)[:: -1 if number % 2 else 1]:
            cost = await instance.cost(send, f"{kind}-{stage}", count)
            if number:  # the first opens connections
                seen[stage].append(cost)
            print(".", end="", flush=True, file=sys.stderr)
    print(file=sys.stderr)
    print_table(kind, seen)


def print_table(kind: str, seen: Mapping[str, Sequence[tuple[float, float]]]) -> None:
    together = statistics.mean(size for costs in seen.values() for _, size in costs)
    print(f"\n{kind}, {together:.0f} in an invocation\n")
    print("| stage | CPU, ms | added by this stage | messages per CPU second |")
    print("|---|---|---|---|")
    before = 0.0
    for stage, costs in seen.items():
        cost = statistics.median(seconds for seconds, _ in costs)
        print(f"| {STAGES[stage]} | {cost * 1000:.2f} | {(cost - before) * 1000:.2f} | {1 / cost:,.0f} |")
        before = cost
    for stage in ("telemetry", "logs"):
        shares = [1 - without / cost for (without, _), (cost, _) in zip(seen["database"], seen[stage], strict=True)]
        spread = f"rounds: {min(shares):.0%} to {max(shares):.0%}"
        print(f"\nTelemetry's share at '{STAGES[stage]}': {statistics.median(shares):.0%} ({spread})")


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
            await measure_memory(instance, producer, messages, batches * ARTICLES * TOGETHER)
            await measure(instance, producer.orders, "orders", messages, rounds)
            await measure(instance, producer.movements, "movements", batches * ARTICLES * TOGETHER, rounds)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--messages", type=int, default=200, help="orders for each stage and round (default 200)")
    parser.add_argument(
        "--batches", type=int, default=10, help="of 100 movements for each stage and round (default 10)"
    )
    parser.add_argument("--rounds", type=int, default=2, help="measured rounds, after one that warms up (default 2)")
    given = parser.parse_args()
    asyncio.run(run(given.messages, given.batches, given.rounds))


if __name__ == "__main__":
    main()
