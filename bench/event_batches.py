"""Compare processing events in batches (`consume_all`) with processing them one at a time (`consume`).

    python -m bench.event_batches [--events 200] [--skus 1 10 100] [--batches 10 100] [--rounds 7] [--latency 0]

`CosmosStore` and Microsoft's SDK talk to the local Cosmos DB server, which runs in a separate process. `--latency`
delays each response to simulate the network. Only this process's CPU time is counted. Each round measures every
combination of SKU count and batch size, in reverse order every other round, and the table shows the medians. The number
of requests and the request charge do not depend on the machine.
"""

import argparse
import asyncio
import itertools
import json
import statistics
import sys
import tempfile
import time
import uuid
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path

from local.stack import Cosmos, Stack
from shared.idempotency import Delivery, Event, IdempotentConsumer, InboxMarker, Processed, RetentionWindow, StoreCall
from shared.retail.stock import StockMovement, record_movement, sku_of
from shared.stores.cosmos import CosmosStore
from shared.stores.cosmos_account import Account, open_client, open_container

type Variant = tuple[int, int | None]
"""One benchmark case: the number of SKUs and the batch size. A batch size of None means one `consume` per event."""

_ALL_REQUESTS = 10**9
"""How many requests the local database delays to simulate network latency. It is large enough to cover them all."""


@dataclass(slots=True)
class Tally:
    """Counts store requests and their request charge."""

    requests: int = 0
    charge: float = 0.0

    def record(self, event: Event) -> None:
        if isinstance(event, StoreCall):
            self.requests += 1
            self.charge += event.request_charge


def movements(count: int, skus: int) -> list[Delivery]:
    """Return `count` stock movements, spread evenly over new SKUs. `skus` is the number of SKUs."""
    run = uuid.uuid4().hex[:8]
    return [_movement(f"{run}-m{n}", f"{run}-sku{n % skus}") for n in range(count)]


def _movement(movement_id: str, sku: str) -> Delivery:
    body = {
        "movementId": movement_id,
        "sku": sku,
        "warehouse": "north",
        "quantity": "1.5",
        "occurredAt": "2026-01-31T12:00:00Z",
    }
    return Delivery(source="stock-movements", message_id=movement_id, body=json.dumps(body).encode(), partition_key=sku)


@asynccontextmanager
async def counted_consumer(cosmos: Cosmos, tally: Tally) -> AsyncIterator[IdempotentConsumer[StockMovement]]:
    """Yield the sample's stock consumer on the local database, with its requests counted in `tally`."""
    async with open_client(Account.from_connection_string(cosmos.connection_string)) as client:
        container = await open_container(client, "retail", "stock", partition_key_path="/sku")
        store = CosmosStore(container=container, partition_property="sku", hook=tally.record)
        yield IdempotentConsumer(
            name="record_movement",
            parse=StockMovement.from_delivery,
            partition=sku_of,
            handler=record_movement,
            store=store,
            placement=InboxMarker(RetentionWindow(86_400)),
        )


async def one_by_one(consumer: IdempotentConsumer[StockMovement], events: Sequence[Delivery]) -> None:
    for event in events:
        assert isinstance(await consumer.consume(event, patience=60), Processed)


async def in_batches(consumer: IdempotentConsumer[StockMovement], events: Sequence[Delivery], size: int) -> None:
    for start in range(0, len(events), size):
        outcomes = await consumer.consume_all(events[start : start + size], patience=60)
        assert all(isinstance(outcome, Processed) for outcome in outcomes)


@dataclass(frozen=True, slots=True)
class Measured:
    """The average cost of one event."""

    cpu: float
    """CPU seconds of this process."""
    seconds: float
    """Wall-clock seconds."""
    requests: float
    charge: float


async def measure(cosmos: Cosmos, count: int, variant: Variant) -> Measured:
    """Return the mean cost of `count` new events, processed with the SKU count and batch size in `variant`."""
    tally, (skus, size) = Tally(), variant
    async with counted_consumer(cosmos, tally) as consumer:
        await in_batches(consumer, movements(20, 10), 20)  # warm up connections and imports
        events = movements(count, skus)
        tally.requests, tally.charge = 0, 0.0
        started, cpu = time.perf_counter(), time.process_time()
        await (one_by_one(consumer, events) if size is None else in_batches(consumer, events, size))
        cpu, seconds = time.process_time() - cpu, time.perf_counter() - started
    return Measured(cpu / count, seconds / count, tally.requests / count, tally.charge / count)


async def run(count: int, skus: Sequence[int], sizes: Sequence[int], rounds: int, latency: float) -> None:
    variants: list[Variant] = list(itertools.product(skus, (None, *sizes)))
    samples: dict[Variant, list[Measured]] = {variant: [] for variant in variants}
    with tempfile.TemporaryDirectory() as logs:
        async with Stack.running(host=False, logs=Path(logs)) as stack:
            if latency:
                for operation in ("Batch", "Read", "Query"):
                    await stack.cosmos.fault(operation=operation, delay_ms=latency, times=_ALL_REQUESTS)
            # Reverse the order in every round, so that changes in machine load affect all cases equally.
            for number in range(rounds):
                for variant in variants if number % 2 else variants[::-1]:
                    samples[variant].append(await measure(stack.cosmos, count, variant))
                print(".", end="", flush=True, file=sys.stderr)
    print(file=sys.stderr)
    print(f"{count} new events, {latency:g} ms added to a request, medians of {rounds} rounds\n")
    print("| articles | events at a time | client CPU, ms | times less | events/s | requests | RU (local formula) |")
    print("|---|---|---|---|---|---|---|")
    for (articles, size), each in samples.items():
        cpu = statistics.median(one.cpu for one in each)
        alone = statistics.median(one.cpu for one in samples[articles, None])
        per_second = 1 / statistics.median(one.seconds for one in each)
        print(
            f"| {articles} | {size or 'one by one'} | {cpu * 1000:.2f} | {alone / cpu:.1f} | {per_second:,.0f}"
            f" | {each[0].requests:.2f} | {each[0].charge:.1f} |"
        )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--events", type=int, default=200, help="events in each measurement (default 200)")
    parser.add_argument("--skus", type=int, nargs="+", default=[1, 10, 100], help="numbers of distinct articles")
    parser.add_argument("--batches", type=int, nargs="+", default=[10, 100], help="batch sizes")
    parser.add_argument("--rounds", type=int, default=7, help="number of rounds (default 7)")
    parser.add_argument("--latency", type=float, default=0, help="milliseconds added to each request (default 0)")
    args = parser.parse_args()
    asyncio.run(run(args.events, args.skus, args.batches, args.rounds, args.latency))


if __name__ == "__main__":
    main()
