"""Compare the CPU time of an Event Hubs batch with that of hand-written code, for small and large events.

    python -m bench.hub [--batches 3] [--rounds 9]

Both parse each event into a model, and commit one document and one marker for it, with one request for each customer.
The hand-written code does not compare content. Neither records telemetry, and every event is new.
"""

import argparse
import asyncio
import json
import logging
import statistics
import tempfile
import time
import uuid
from collections import defaultdict
from collections.abc import Awaitable, Callable, Sequence
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import azure.functions as func
from azure.cosmos.aio import ContainerProxy
from pydantic import BaseModel

from local.stack import Stack
from shared.app import Adapters, IdempotentApp, Runtime
from shared.app.wiring.triggers import functions_for
from shared.idempotency import UnitOfWork
from shared.stores.cosmos import CosmosStore
from shared.stores.cosmos_account import Account, open_client, open_container

from .measuring import MILLISECONDS
from .messages import DAY

BATCHES = {"100 events of 1 KB": (100, 1_000), "5 events of 200 KB": (5, 200_000)}
_CUSTOMERS = 10
_LINE_BYTES = 56
_FIRST_TRY = SimpleNamespace(retry_context=SimpleNamespace(retry_count=0))

type Batch = Sequence[func.EventHubEvent]
type Consume = Callable[[Batch], Awaitable[None]]


class Line(BaseModel):
    sku: str
    quantity: int
    cents: int


class Invoice(BaseModel):
    id: str
    customer: str
    lines: list[Line]


type Convert = Callable[[Invoice], Invoice | dict[str, Any]]


def total_of(invoice: Invoice) -> dict[str, Any]:
    return {"id": invoice.id, "cents": sum(line.quantity * line.cents for line in invoice.lines)}


DOCUMENTS: dict[str, Convert] = {"a total": total_of, "the whole event": lambda invoice: invoice}


def new_batch(count: int, size: int) -> Batch:
    """Return what the Functions worker passes to a trigger for `count` invoices of about `size` bytes each."""
    lines = [{"sku": f"sku-{n:05}", "quantity": n % 9 + 1, "cents": 1000 + n % 997} for n in range(size // _LINE_BYTES)]
    ids = [uuid.uuid4().hex for _ in range(count)]
    metadata = {
        "PartitionContext": {"PartitionId": "0"},
        "PropertiesArray": [{}] * count,
        "SystemPropertiesArray": [{"message-id": id, "SequenceNumber": number} for number, id in enumerate(ids)],
    }
    typed = {name: func.meta.Datum(json.dumps(value), "json") for name, value in metadata.items()}

    def event(number: int, id: str) -> func.EventHubEvent:
        body = json.dumps({"id": id, "customer": f"{ids[0]}-{number % _CUSTOMERS}", "lines": lines}).encode()
        now = datetime.now(UTC)
        return func.EventHubEvent(body=body, trigger_metadata=typed, enqueued_time=now, sequence_number=number)

    return [event(number, id) for number, id in enumerate(ids)]


def with_library(container: ContainerProxy, convert: Convert) -> Consume:
    app = IdempotentApp(database="retail")
    invoices = app.container("orders", partition_key="/orderId")

    @app.on_event_hub("invoices", container=invoices, partition="customer")
    async def keep_invoice(invoice: Invoice, work: UnitOfWork) -> None:
        work.create(convert(invoice))

    store = CosmosStore(container=container, partition_property="orderId")
    runtime = Runtime(app, {"AzureWebJobsStorage": "UseDevelopmentStorage=true"}, Adapters(store=lambda _: store))
    return partial(functions_for(runtime)[0].build().get_user_function(), context=_FIRST_TRY)


async def by_hand(container: ContainerProxy, convert: Convert, events: Batch) -> None:
    operations: dict[str, list[Any]] = defaultdict(list)
    for event in events:
        invoice = Invoice.model_validate_json(event.get_body())
        converted = convert(invoice)
        document = converted if isinstance(converted, dict) else converted.model_dump(mode="json")
        marker = {"id": f"marker-{invoice.id}", "ttl": DAY.seconds}
        for item in (marker, document):
            operations[invoice.customer].append(("create", (item | {"orderId": invoice.customer},)))

    await asyncio.gather(*(container.execute_item_batch(batch, customer) for customer, batch in operations.items()))


async def cpu_seconds(container: ContainerProxy, consume: Consume, batches: Sequence[Batch]) -> float:
    """Return the CPU time for each batch. Raises unless its last event was stored."""
    started = time.process_time()
    for batch in batches:
        await consume(batch)
    seconds = time.process_time() - started

    for batch in batches:
        last = json.loads(batch[-1].get_body())
        await container.read_item(last["id"], last["customer"])
    return seconds / len(batches)


async def measured_cell(
    container: ContainerProxy, convert: Convert, make_batch: Callable[[], Batch], batches: int, rounds: int
) -> str:
    """Return the library's CPU time for a batch, and its ratio to that of the hand-written code."""
    ours: list[float] = []
    theirs: list[float] = []
    hand_written: Consume = partial(by_hand, container, convert)
    turns = [(with_library(container, convert), ours), (hand_written, theirs)]

    for consume, _ in turns:
        await consume(make_batch())  # warms up
    for _ in range(rounds):
        turns.reverse()
        for consume, samples in turns:
            samples.append(await cpu_seconds(container, consume, [make_batch() for _ in range(batches)]))

    ratio = statistics.median(own / other for own, other in zip(ours, theirs, strict=True))
    return f"{statistics.median(ours) * MILLISECONDS:.0f} ms, {ratio:.2f} ×"


async def run(batches: int, rounds: int) -> None:
    logging.disable(logging.WARNING)  # The app has no topology.json of its own.
    with tempfile.TemporaryDirectory() as logs:
        async with (
            Stack.running(host=False, logs=Path(logs)) as stack,
            open_client(Account.from_connection_string(stack.cosmos.connection_string)) as client,
        ):
            container = await open_container(client, "retail", "orders", partition_key_path="/orderId")
            print(f"| the handler stores | {' | '.join(BATCHES)} |", "|---|---|---|", sep="\n")
            for name, convert in DOCUMENTS.items():
                makers = [partial(new_batch, *shape) for shape in BATCHES.values()]
                cells = [await measured_cell(container, convert, make, batches, rounds) for make in makers]
                print(f"| {name} | {' | '.join(cells)} |", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--batches", type=int, default=3, help="batches in each measurement (default 3)")
    parser.add_argument("--rounds", type=int, default=9, help="number of rounds (default 9)")
    args = parser.parse_args()
    asyncio.run(run(args.batches, args.rounds))


if __name__ == "__main__":
    main()
