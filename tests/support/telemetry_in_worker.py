"""A subprocess that runs the app in Microsoft's Python worker library and captures its OpenTelemetry output.

`python -m tests.support.telemetry_in_worker --host H --port P` runs `INVOCATIONS` and prints one JSON object with their
errors and all spans, metrics and log records. The host and port are those of the gRPC service that settles messages.
"""

import asyncio
import json
import logging
import sys
from dataclasses import replace
from pathlib import Path
from typing import Any

from azure.functions.meta import Datum
from opentelemetry import metrics, trace
from opentelemetry.instrumentation.logging.handler import LoggingHandler
from opentelemetry.sdk._logs import LoggerProvider
from opentelemetry.sdk._logs.export import InMemoryLogRecordExporter, SimpleLogRecordProcessor
from opentelemetry.sdk.metrics import MeterProvider
from opentelemetry.sdk.metrics.export import InMemoryMetricReader
from opentelemetry.sdk.trace import ReadableSpan, TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter

from local.host import wire
from local.host.worker import runtime

from . import event_batches, examples
from .event_batches import Sent

APP = Path(__file__).parents[2]
"""The repository root, which holds the sample's function_app.py."""
PRODUCERS = [f"00-{n:032x}-{n:016x}-01" for n in (1, 2, 3)]
"""The W3C `traceparent` values that three simulated senders attach to their messages."""
HOST_TRACEPARENT = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"
"""The trace context that the host gives every invocation."""


def movement(movement_id: str, sku: str, *, producer: str | None = None) -> Sent:
    """Build a stock movement event. `producer` is its `traceparent`."""
    sent = event_batches.movement(movement_id, sku)
    return replace(sent, properties={"traceparent": producer} if producer else {})


def message(attempt: int = 1, message_id: str | None = "1001/placed", lock: str = examples.LOCK_TOKEN) -> wire.Invoke:
    """Build the invocation for an order message whose trace context is `PRODUCERS[0]`."""
    properties = wire.TypedData(json=json.dumps({"Diagnostic-Id": PRODUCERS[0]}))
    metadata = {
        "UserProperties": properties,
        "ApplicationProperties": properties,
        "DeliveryCount": wire.TypedData(json=str(attempt)),
        "LockToken": wire.TypedData(string=lock),
        "CorrelationId": wire.TypedData(string="c-9"),
        "EnqueuedTimeUtc": wire.TypedData(json='"2026-01-31T12:00:00"'),
    }
    if message_id:
        metadata["MessageId"] = wire.TypedData(string=message_id)
    body = wire.TypedData(binary=examples.place_order_body())
    return wire.Invoke("1", "place_order", "message", body, metadata, HOST_TRACEPARENT)


def batch(*sent: Sent) -> wire.Invoke:
    """Build the invocation for a batch of stock movements, as the Functions host sends it."""
    metadata = {name: _typed(value) for name, value in event_batches.metadata(sent).items()}
    bodies = wire.TypedData(binaries=tuple(event.body for event in sent))
    return wire.Invoke("2", "record_movement", "events", bodies, metadata, HOST_TRACEPARENT, wire.RetryContext(0, -1))


def _typed(value: Datum) -> wire.TypedData:
    match value.type:
        case "json":
            return wire.TypedData(json=value.value)
        case "collection_string":
            return wire.TypedData(strings=tuple(value.value.string))
        case "collection_sint64":
            return wire.TypedData(integers=tuple(value.value.sint64))
    raise AssertionError(f"no array of a batch has type {value.type}")


INVOCATIONS = [
    message(),
    message(attempt=2, lock="unknown"),
    message(message_id=None),
    batch(
        movement("m-1", "sku-1", producer=PRODUCERS[1]),
        movement("m-2", "sku-2", producer=PRODUCERS[2]),
        movement("m-3", "sku-1"),
    ),
    batch(movement("m-4", "sku-1"), Sent(body=b"not JSON", message_id="m-5", key="sku-1")),
]
"""The invocations to run, in order: a new message, a duplicate that cannot be completed, a message without an id, a
valid batch, and a batch with a malformed event, which the app rejects and then fails to store for later review.
"""


async def main() -> dict[str, Any]:
    meters, spans, logs = InMemoryMetricReader(), InMemorySpanExporter(), InMemoryLogRecordExporter()
    metrics.set_meter_provider(MeterProvider([meters]))
    tracers, loggers = TracerProvider(), LoggerProvider()
    tracers.add_span_processor(SimpleSpanProcessor(spans))
    trace.set_tracer_provider(tracers)
    loggers.add_log_record_processor(SimpleLogRecordProcessor(logs))
    logging.getLogger().addHandler(LoggingHandler(logger_provider=loggers))
    logging.getLogger().setLevel(logging.INFO)
    indexed = await runtime.index(str(Path.cwd()))
    assert isinstance(indexed, wire.Indexed), indexed
    ids = {function.name: function.function_id for function in indexed.functions}
    errors = []
    for invocation in INVOCATIONS:
        known = replace(invocation, function_id=ids[invocation.function_id])
        # Run each invocation in its own task, as the worker does.
        errors.append((await asyncio.create_task(runtime.invoke(known))).error)
    measured = meters.get_metrics_data()
    return {
        "errors": errors,
        "spans": [_span(span) for span in spans.get_finished_spans()],
        "metrics": json.loads(measured.to_json()) if measured else {},
        "logs": [json.loads(record.to_json()) for record in logs.get_finished_logs()],
    }


def _span(span: ReadableSpan) -> dict[str, Any]:
    """Return the span as JSON data, with its ids as integers so that tests can compare them."""
    data: dict[str, Any] = json.loads(span.to_json())
    data["links"] = [[link.context.trace_id, link.context.span_id] for link in span.links]
    data["id"] = [span.context.trace_id, span.context.span_id]
    data["parent"] = [span.parent.trace_id, span.parent.span_id] if span.parent else None
    return data


if __name__ == "__main__":
    sys.stdout.write(json.dumps(asyncio.run(main())))
