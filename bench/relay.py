"""Measure the cost of sending outbox messages with `OutboxRelay`, for change feed pages of 1, 10 and 100 messages.

    python -m bench.relay [--messages 1000] [--rounds 3]

Microsoft's SDKs talk to the local Cosmos DB and Service Bus servers, which run in separate processes. The messages
are committed before the measurement starts. The table shows this process's CPU time and the number of database and
broker requests. The request counts are the same on every machine.
"""

import argparse
import asyncio
import sys
import tempfile
import time
import uuid
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass
from datetime import UTC, datetime
from itertools import batched
from pathlib import Path

from local.stack import Stack
from shared.idempotency import (
    DeduplicationKey,
    Delivery,
    Destination,
    DestinationKind,
    Event,
    Origin,
    OutboxMessage,
    OutboxStore,
    Outgoing,
    StoreCall,
    UnitOfWork,
    Unsent,
)
from shared.relay.namespace import KeyedNamespace
from shared.relay.outlet import Outlet
from shared.relay.relay import OutboxRelay
from shared.relay.sender import Sender
from shared.relay.service_bus import ServiceBus
from shared.stores.cosmos import CosmosStore
from shared.stores.cosmos_account import Account, open_client, open_container

EVENTS = Destination("order-events", DestinationKind.TOPIC)
BODY = (
    b'{"orderId": "1001", "customerId": "C-7", "currency": "EUR", "total": "59.97", "placedAt": "2026-01-31T12:00:00Z"}'
)
PAGES = ((1, 1), (10, 1), (100, 1), (100, 10), (100, 100))
"""The cases to measure. Each is a pair: messages per change feed page, and messages per logical partition."""


@dataclass(slots=True)
class Tally:
    """The total cost of sending all messages."""

    seconds: float = 0.0
    """CPU seconds."""
    to_database: int = 0
    to_broker: int = 0

    def record(self, event: Event) -> None:
        if isinstance(event, StoreCall):
            self.to_database += 1


@dataclass(frozen=True, slots=True)
class CountedSender:
    """Wraps a `Sender`, and counts its requests to the broker in `tally`."""

    sender: Sender
    tally: Tally

    async def send(self, messages: Sequence[Outgoing]) -> Sequence[Outgoing]:
        self.tally.to_broker += 1
        return await self.sender.send(messages)

    async def close(self) -> None:
        await self.sender.close()


@asynccontextmanager
async def counted_relay(stack: Stack, tally: Tally) -> AsyncIterator[OutboxRelay]:
    """Yield an `OutboxRelay` that sends from the local database to the local broker. `tally` counts its requests."""
    service_bus = ServiceBus(lambda: KeyedNamespace(stack.service_bus.connection_string))
    async with open_client(Account.from_connection_string(stack.cosmos.connection_string)) as client:
        container = await open_container(client, "retail", "orders", partition_key_path="/orderId")
        relay = OutboxRelay(
            container="orders",
            partition_property="orderId",
            store=CosmosStore(container=container, partition_property="orderId", hook=tally.record),
            outlets={EVENTS.name: Outlet(EVENTS, CountedSender(service_bus.sender(EVENTS), tally))},
        )
        try:
            yield relay
        finally:
            await relay.close()
            await service_bus.close()


async def published(store: OutboxStore, count: int, together: int) -> list[Unsent]:
    """Commit `count` outbox messages in groups of size `together`. Return them as the change feed would."""
    entries: list[Unsent] = []
    while len(entries) < count:
        cause = Delivery(source="orders", message_id=str(uuid.uuid4()), body=b"")
        key = DeduplicationKey.of("bench", cause.source, cause.message_id)
        partition = key.digest
        origin = Origin(key=key, partition=partition, delivery=cause, traceparent=None, at=datetime.now(UTC))
        work = UnitOfWork(store, partition, publishes=(EVENTS,), origin=origin)
        for _ in range(together):
            work.publish(OutboxMessage(destination=EVENTS.name, subject="OrderPlaced", body=BODY))
        await store.commit(partition, work.operations)
        found = await store.read_many(partition, [operation.id for operation in work.operations])
        read = [Unsent.read(each.body, partition=partition, etag=each.etag) for each in found.values()]
        entries += [entry for entry in read if entry]
    return entries


async def measure(stack: Stack, count: int, page: int, together: int) -> Tally:
    """Measure the cost of sending `count` new outbox messages, in change feed pages of `page` messages."""
    tally = Tally()
    async with counted_relay(stack, tally) as relay:
        await relay.relay(await published(relay.store, 1, 1))  # warm up connections and imports
        entries = await published(relay.store, count, together)
        tally.to_database = tally.to_broker = 0
        started = time.process_time()
        for some in batched(entries, page, strict=False):
            await relay.relay(some)
        tally.seconds = time.process_time() - started
    return tally


async def run(count: int, rounds: int) -> None:
    best: dict[tuple[int, int], Tally] = {}
    with tempfile.TemporaryDirectory() as logs:
        async with Stack.running(host=False, logs=Path(logs)) as stack:
            # Each round measures every case, so that changes in machine load affect all cases equally.
            for _ in range(rounds):
                for variant in PAGES:
                    tally = await measure(stack, count, *variant)
                    if variant not in best or tally.seconds < best[variant].seconds:
                        best[variant] = tally
                    print(".", end="", flush=True, file=sys.stderr)
    print(file=sys.stderr)
    print(f"{count} messages, best of {rounds} rounds\n")
    print(
        "| messages in a page | of one partition | messages per processor second | times one by one"
        " | database requests per message | broker requests per message |"
    )
    print("|---|---|---|---|---|---|")
    slowest = next(iter(best.values())).seconds
    for (page, together), tally in best.items():
        print(
            f"| {page} | {together} | {count / tally.seconds:,.0f} | {slowest / tally.seconds:.1f}"
            f" | {tally.to_database / count:.2f} | {tally.to_broker / count:.2f} |"
        )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--messages", type=int, default=1000, help="messages in each measurement (default 1000)")
    parser.add_argument("--rounds", type=int, default=3, help="number of rounds (default 3)")
    args = parser.parse_args()
    asyncio.run(run(args.messages, args.rounds))


if __name__ == "__main__":
    main()
