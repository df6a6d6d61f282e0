"""Measure how telemetry and client settings change the CPU time of a new message, and where that time goes.

    python -m bench.messages [--messages 100] [--rounds 15]

This module also has the orders and the consumer that `peers` and `growth` measure. `measuring.py` describes the method.
"""

import argparse
import asyncio
import json
import logging
import tempfile
import uuid
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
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
)
from shared.retail.orders import PlaceOrder, order_id_of
from shared.stores.cosmos import CosmosStore
from shared.stores.cosmos_account import Account, open_client, open_container
from shared.stores.late import LateStore, SearchedStore
from shared.stores.memory import MemoryStore
from shared.telemetry import Telemetry

from .measuring import InstantSettlement, Phase, Variant, enqueued, measure, received
from .profiling import print_profile

DAY = RetentionWindow(86_400)
TRACES_PER_SECOND = 5
"""The default trace sampling rate of the Azure Monitor OpenTelemetry distro. A deployed app uses this rate."""
_PROFILE_ROUNDS = 2
"""The profile gets this many times a variant's messages, because it takes less than one sample of each."""

app = IdempotentApp(database="retail")
orders = app.container("orders", partition_key="/orderId")


def placed_orders(count: int) -> list[Delivery]:
    """Return enqueued orders of about 250 bytes each, with new ids."""
    run = uuid.uuid4().hex[:8]
    return [enqueued(_placed_order(f"{run}-{n}")) for n in range(count)]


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
    """Processes orders with the trigger function that this library generates for `keep_order`.

    Without `telemetry`, it runs as in an app that has set up no OpenTelemetry SDK.
    """

    def __init__(self, store: SearchedStore, telemetry: Telemetry | None = None) -> None:
        self._adapters = Adapters(store=lambda _: store, telemetry=telemetry)
        self._settlement = InstantSettlement()
        self.reset()

    def reset(self) -> None:
        """Rebuild the consumer as a new worker process would, with an empty cache and no history of duplicates."""
        function, *_maintenance = functions_for(Runtime(app, {}, self._adapters))
        self._function = function.build().get_user_function()

    async def receive(self, message: ServiceBusMessage) -> None:
        await self._function(message, self._settlement)

    def variant(self, name: str) -> Variant:
        return Variant(name=name, handle=self.receive, prepare=lambda message: message, reset=self.reset)


async def example_marker() -> dict[str, Any]:
    """Return a marker document written by the library, so that the baseline can send one of the same size."""
    [order] = placed_orders(1)
    memory = MemoryStore(partition_property="orderId")
    await Library(memory).receive(received(order, Phase.NEW))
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
    return replace(library.variant(name), context=lambda: info_logs(handler))


async def run(count: int, rounds: int) -> None:
    marker = await example_marker()
    with tempfile.TemporaryDirectory() as logs:
        async with (
            Stack.running(host=False, logs=Path(logs)) as stack,
            open_client(Account.from_connection_string(stack.cosmos.connection_string)) as client,
            CosmosClient.from_connection_string(stack.cosmos.connection_string) as default_client,
        ):
            container = await open_container(client, "retail", "orders", partition_key_path="/orderId")
            default_container = default_client.get_database_client("retail").get_container_client("orders")
            defaults = with_telemetry("default telemetry", container)
            success_logs = with_telemetry("success logs", container, log_every_event=True)
            every_trace = with_telemetry("success logs and every trace", container, ALWAYS_ON, log_every_event=True)
            bare = Variant(name="the baseline", handle=Baseline(container, marker).handle)
            untuned = Variant(name="the SDK's default settings", handle=Baseline(default_container, marker).handle)
            variants = (defaults, success_logs, every_trace, bare, untuned)
            results = await measure(
                stack.cosmos, variants, placed_orders, count=count, rounds=rounds, phases=[Phase.NEW]
            )
            samples = results[Phase.NEW]
            print("| change | compared with | CPU time |\n|---|---|---|")
            for changed, unchanged in ((success_logs, defaults), (every_trace, defaults), (untuned, bare)):
                ratio = samples[changed.name].cpu_ratio(samples[unchanged.name])
                print(f"| {changed.name} | {unchanged.name} | {ratio:.2f} × |")
            await print_profile(defaults, placed_orders(count * rounds * _PROFILE_ROUNDS))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--messages", type=int, default=100, help="messages in each measurement (default 100)")
    parser.add_argument("--rounds", type=int, default=15, help="number of rounds (default 15)")
    args = parser.parse_args()
    asyncio.run(run(args.messages, args.rounds))


if __name__ == "__main__":
    main()
