"""Compare this library's cost per message with that of a bare SDK call that writes the same marker and document.

    python -m bench.messages [--messages 100] [--rounds 15] [--at-once 1 32] [--new-only] [--profile]

Microsoft's SDK talks to the local Cosmos DB server, which runs in a separate process. The bare SDK code parses the
message, and writes its document and a prebuilt deduplication marker in one transactional batch, with no error handling.
For a duplicate, it only reads the marker. `measuring.py` describes the method.
"""

import argparse
import asyncio
import json
import logging
import tempfile
import uuid
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from azure.cosmos.aio import ContainerProxy, CosmosClient
from azure.functions.servicebus import ServiceBusMessage
from azure.monitor.opentelemetry.exporter import RateLimitedSampler
from opentelemetry.instrumentation.logging.handler import LoggingHandler
from opentelemetry.sdk._logs import LoggerProvider, ReadableLogRecord
from opentelemetry.sdk._logs.export import BatchLogRecordProcessor, LogRecordExporter, LogRecordExportResult
from opentelemetry.sdk.metrics import MeterProvider
from opentelemetry.sdk.metrics.export import InMemoryMetricReader
from opentelemetry.sdk.trace import ReadableSpan, TracerProvider
from opentelemetry.sdk.trace.export import BatchSpanProcessor, SpanExporter, SpanExportResult
from opentelemetry.sdk.trace.sampling import ALWAYS_ON, Sampler

from local.stack import Stack
from shared.app import Adapters, IdempotentApp, Runtime
from shared.app.wiring.triggers import functions_for
from shared.idempotency import (
    DeduplicationKey,
    Delivery,
    InboxMarker,
    RetentionWindow,
    UnitOfWork,
    silent,
)
from shared.retail.orders import PlaceOrder, order_id_of
from shared.stores.cosmos import CosmosStore
from shared.stores.cosmos_account import Account, open_client, open_container
from shared.stores.late import LateStore, SearchedStore
from shared.stores.memory import MemoryStore
from shared.telemetry import Telemetry

from .measuring import Phase, Variant, measure, print_tables
from .profiling import print_profile

DAY = RetentionWindow(86_400)
TRACES_PER_SECOND = 5
"""The default trace sampling rate of the Azure Monitor OpenTelemetry distro. A deployed app uses this rate."""

app = IdempotentApp(database="retail")
orders = app.container("orders", partition_key="/orderId")


def placed_orders(count: int) -> list[Delivery]:
    """Return orders of about 250 bytes each, with new ids."""
    run = uuid.uuid4().hex[:8]
    return [_placed_order(f"{run}-{n}") for n in range(count)]


def _placed_order(order_id: str) -> Delivery:
    body = {
        "orderId": order_id,
        "customerId": "customer-7",
        "currency": "EUR",
        "lines": [{"sku": "sku-1", "quantity": 3, "unitPrice": "19.99"}],
        "placedAt": "2026-01-31T12:00:00Z",
    }
    return Delivery(source="orders", message_id=f"{order_id}/placed", body=json.dumps(body).encode())


def order_document(order: PlaceOrder) -> dict[str, Any]:
    """Return the one business document that the benchmarks write for an order."""
    return {
        "id": order.order_id,
        "type": "order",
        "customerId": order.customer_id,
        "currency": order.currency,
        "total": str(order.total),
        "placedAt": order.placed_at.isoformat(),
    }


@app.on_queue("orders", name="keep_order", container=orders, partition="order_id", parse=PlaceOrder.from_delivery)
async def keep_order(order: PlaceOrder, work: UnitOfWork) -> dict[str, Any]:
    work.create(order_document(order))
    return {"orderId": order.order_id}


def as_service_bus_message(delivery: Delivery) -> ServiceBusMessage:
    """Convert a `Delivery` to the object that the Functions worker passes to a Service Bus trigger."""
    return ServiceBusMessage(
        body=delivery.body,
        message_id=str(delivery.message_id),
        delivery_count=delivery.attempt,
        enqueued_time_utc=datetime.now(UTC),
        application_properties={},
        user_properties={},
        content_type="application/json",
    )


@dataclass(slots=True)
class Baseline:
    """Processes an order with the SDK alone: one batch for a new message, or one point read for a duplicate."""

    container: ContainerProxy
    marker: dict[str, Any]
    """A template for the deduplication marker. Only its id and partition key change from message to message."""
    done: set[str] = field(default_factory=set)

    async def handle(self, delivery: Delivery) -> None:
        order_id = order_id_of(delivery)
        marker_id = f"marker-{order_id}"
        if order_id in self.done:
            await self.container.read_item(marker_id, order_id)
            return
        order = PlaceOrder.from_delivery(delivery)
        marker = self.marker | {"id": marker_id, "orderId": order_id, "ttl": DAY.seconds}
        document = order_document(order) | {"orderId": order_id}
        await self.container.execute_item_batch([("create", (marker,)), ("create", (document,))], order_id)
        self.done.add(order_id)


class Library:
    """Processes orders with this library, by running the `keep_order` handler against the given store."""

    def __init__(self, store: SearchedStore, telemetry: Telemetry | None = None) -> None:
        self._adapters = Adapters(store=lambda _: store, telemetry=telemetry, hook=None if telemetry else silent)
        self.reset()

    def reset(self) -> None:
        """Rebuild the consumer as a new worker process would, with an empty cache and no history of duplicates."""
        runtime = Runtime(app, {}, self._adapters)
        self._consumer = runtime.consumers["keep_order"].consumer
        [function] = functions_for(runtime)
        self._function = function.build().get_user_function()

    async def consume(self, delivery: Delivery) -> None:
        """Call the consumer directly, without the trigger function."""
        await self._consumer.consume(delivery)

    async def receive(self, message: ServiceBusMessage) -> None:
        """Call the trigger function that the library generates. As in `Baseline`, the message is not settled."""
        await self._function(message, None)


async def example_marker() -> dict[str, Any]:
    """Return a marker document written by the library, so that the baseline can send one of the same size."""
    [order] = placed_orders(1)
    memory = MemoryStore(partition_property="orderId")
    await Library(memory).consume(order)
    key = DeduplicationKey.of("keep_order", order.source, order.message_id)
    marker = await memory.read(order_id_of(order), InboxMarker(DAY).marker_id(order, key))
    assert marker
    return dict(marker.body)


class DiscardingExporter(SpanExporter, LogRecordExporter):
    """An exporter that discards spans and logs. It replaces Azure Monitor's exporter."""

    def export(self, batch: Sequence[ReadableSpan] | Sequence[ReadableLogRecord]) -> Any:
        return SpanExportResult.SUCCESS if isinstance(batch[0], ReadableSpan) else LogRecordExportResult.SUCCESS

    def shutdown(self) -> None:
        pass


def recording_telemetry(sampler: Sampler, *, log_every_event: bool) -> Telemetry:
    """Return telemetry that the OpenTelemetry SDK records but does not send anywhere."""
    tracers = TracerProvider(sampler)
    tracers.add_span_processor(BatchSpanProcessor(DiscardingExporter()))
    meter = MeterProvider([InMemoryMetricReader()]).get_meter("bench")
    return Telemetry(meter, tracers.get_tracer("bench"), log_every_event=log_every_event)


@contextmanager
def info_logs(handler: logging.Handler) -> Iterator[None]:
    """Send the library's logs at level INFO and above to `handler` while the block runs."""
    logger = logging.getLogger("idempotency")
    logger.addHandler(handler)
    logger.setLevel(logging.INFO)
    try:
        yield
    finally:
        logger.setLevel(logging.NOTSET)
        logger.removeHandler(handler)


def with_telemetry(
    name: str, container: ContainerProxy, sampler: Sampler | None = None, *, log_every_event: bool = False
) -> Variant:
    """Return a benchmark case that runs the library's trigger function with telemetry.

    The default sampling and logging settings are those of a deployed app.
    """
    records = LoggerProvider()
    records.add_log_record_processor(BatchLogRecordProcessor(DiscardingExporter()))
    handler = LoggingHandler(logger_provider=records)
    telemetry = recording_telemetry(sampler or RateLimitedSampler(TRACES_PER_SECOND), log_every_event=log_every_event)

    async def open_store() -> CosmosStore:
        return CosmosStore(container=container, partition_property="orderId", hook=telemetry.hook)

    library = Library(LateStore(open_store, "orderId"), telemetry)
    return Variant(
        name=name,
        handle=library.receive,
        prepare=as_service_bus_message,
        reset=library.reset,
        context=lambda: info_logs(handler),
    )


def variants(container: ContainerProxy, default_container: ContainerProxy, marker: dict[str, Any]) -> list[Variant]:
    """Return the variants to compare: the bare SDK, and the library with different telemetry settings.

    `default_container` is the same container as `container`, opened by a client with the SDK's default settings.
    """
    bare = Library(CosmosStore(container=container, partition_property="orderId"))
    return [
        Variant(name="baseline: the SDK alone, our client settings", handle=Baseline(container, marker).handle),
        with_telemetry("deployed defaults: 5 traces/s, no success logs", container),
        Variant(name="consumer alone, no telemetry", handle=bare.consume, reset=bare.reset),
        with_telemetry("5 traces/s, success logs", container, log_every_event=True),
        with_telemetry("every trace, success logs", container, ALWAYS_ON, log_every_event=True),
        Variant(name="the SDK alone, its default settings", handle=Baseline(default_container, marker).handle),
    ]


async def run(count: int, rounds: int, at_once: Sequence[int], phases: Sequence[Phase], *, profile: bool) -> None:
    marker = await example_marker()
    with tempfile.TemporaryDirectory() as logs:
        async with (
            Stack.running(host=False, logs=Path(logs)) as stack,
            open_client(Account.from_connection_string(stack.cosmos.connection_string)) as client,
            CosmosClient.from_connection_string(stack.cosmos.connection_string) as default_client,
        ):
            container = await open_container(client, "retail", "orders", partition_key_path="/orderId")
            default_container = default_client.get_database_client("retail").get_container_client("orders")
            all_variants = variants(container, default_container, marker)
            results = await measure(
                stack.cosmos,
                all_variants,
                placed_orders,
                count=count,
                rounds=rounds,
                concurrencies=at_once,
                phases=phases,
            )
            print_tables(all_variants, results)
            if profile:
                await print_profile(all_variants[1], placed_orders(count * rounds))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--messages", type=int, default=100, help="messages in each measurement (default 100)")
    parser.add_argument("--rounds", type=int, default=15, help="number of rounds (default 15)")
    parser.add_argument("--at-once", type=int, nargs="+", default=[1, 32], help="concurrent messages (default 1 32)")
    parser.add_argument("--new-only", action="store_true", help="measure no duplicates")
    parser.add_argument("--profile", action="store_true", help="profile a new message with the deployed defaults")
    args = parser.parse_args()
    phases = [Phase.NEW] if args.new_only else list(Phase)
    asyncio.run(run(args.messages, args.rounds, args.at_once, phases, profile=args.profile))


if __name__ == "__main__":
    main()
