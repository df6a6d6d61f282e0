"""How much a batch saves: `consume_all` against one-by-one `consume` of as many events, on the same store, in one run.

    python -m bench.event_batches [--events 200] [--skus 1 10 100] [--batches 10 100] [--rounds 7] [--latency 0]

The store is the real one, `CosmosStore` with Microsoft's SDK, against the local database in a process of its own; with
`--latency` the database waits so long before each answer, as the way to Azure and back would take. Processor time is
this process's alone. All ways take turns, in each round the other way round, and medians over the rounds are told.
Requests and request charge are counted at the store; they do not depend on the machine.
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

type Way = tuple[int, int | None]
"""Over how many articles, and how many events at a time; None for one-by-one `consume`."""

_FOR_EVER = 10**9
"""Requests that are delayed: all of them."""


@dataclass(slots=True)
class Tally:
    """What the store was asked, and what it cost."""

    requests: int = 0
    charge: float = 0.0

    def hear(self, event: Event) -> None:
        if isinstance(event, StoreCall):
            self.requests += 1
            self.charge += event.request_charge


def movements(count: int, skus: int) -> list[Delivery]:
    """Stock movements spread evenly over so many articles that nobody has seen before."""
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
async def consumer_over(cosmos: Cosmos, tally: Tally) -> AsyncIterator[IdempotentConsumer[StockMovement]]:
    """The sample's consumer over the local database, counted."""
    async with open_client(Account.from_connection_string(cosmos.connection_string)) as client:
        container = await open_container(client, "retail", "stock", partition_key_path="/sku")
        store = CosmosStore(container=container, partition_property="sku", hook=tally.hear)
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
    """What one event took."""

    cpu: float
    """Seconds of this process's processor time."""
    seconds: float
    """Seconds on the clock."""
    requests: float
    charge: float


async def measure(cosmos: Cosmos, count: int, way: Way) -> Measured:
    """One way through `count` new events."""
    tally, (skus, size) = Tally(), way
    async with consumer_over(cosmos, tally) as consumer:
        await in_batches(consumer, movements(20, 10), 20)  # connections are open and modules loaded
        events = movements(count, skus)
        tally.requests, tally.charge = 0, 0.0
        started, cpu = time.perf_counter(), time.process_time()
        await (one_by_one(consumer, events) if size is None else in_batches(consumer, events, size))
        cpu, seconds = time.process_time() - cpu, time.perf_counter() - started
    return Measured(cpu / count, seconds / count, tally.requests / count, tally.charge / count)


async def run(count: int, skus: Sequence[int], sizes: Sequence[int], rounds: int, latency: float) -> None:
    ways: list[Way] = list(itertools.product(skus, (None, *sizes)))
    seen: dict[Way, list[Measured]] = {way: [] for way in ways}
    with tempfile.TemporaryDirectory() as logs:
        async with Stack.running(host=False, logs=Path(logs)) as stack:
            if latency:
                for operation in ("Batch", "Read", "Query"):
                    await stack.cosmos.fault(operation=operation, delay_ms=latency, times=_FOR_EVER)
            for number in range(rounds):  # in turn, so that a slow moment of the machine hits all alike
                for way in ways if number % 2 else ways[::-1]:
                    seen[way].append(await measure(stack.cosmos, count, way))
                print(".", end="", flush=True, file=sys.stderr)
    print(file=sys.stderr)
    print(f"{count} new events, {latency:g} ms added to a request, medians of {rounds} rounds\n")
    print("| articles | events at a time | client CPU, ms | times less | events/s | requests | RU (local formula) |")
    print("|---|---|---|---|---|---|---|")
    for (articles, size), each in seen.items():
        cpu = statistics.median(one.cpu for one in each)
        alone = statistics.median(one.cpu for one in seen[articles, None])
        per_second = 1 / statistics.median(one.seconds for one in each)
        print(
            f"| {articles} | {size or 'one by one'} | {cpu * 1000:.2f} | {alone / cpu:.1f} | {per_second:,.0f}"
            f" | {each[0].requests:.2f} | {each[0].charge:.1f} |"
        )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--events", type=int, default=200, help="events in each measurement (default 200)")
    parser.add_argument("--skus", type=int, nargs="+", default=[1, 10, 100], help="articles that they are spread over")
    parser.add_argument("--batches", type=int, nargs="+", default=[10, 100], help="events at a time")
    parser.add_argument("--rounds", type=int, default=7, help="how often everything is measured (default 7)")
    parser.add_argument("--latency", type=float, default=0, help="milliseconds added to each request (default 0)")
    given = parser.parse_args()
    asyncio.run(run(given.events, given.skus, given.batches, given.rounds, given.latency))


if __name__ == "__main__":
    main()
