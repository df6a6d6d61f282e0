"""Tests that a failure in telemetry never stops a message from being processed."""

import logging
from collections.abc import Iterator
from typing import Any

import pytest
from opentelemetry.sdk.metrics import MeterProvider
from opentelemetry.sdk.metrics.export import (
    MetricExporter,
    MetricExportResult,
    MetricsData,
    PeriodicExportingMetricReader,
)
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import BatchSpanProcessor, SpanExporter

from shared.idempotency import Duplicate, InboxMarker, Processed, RetentionWindow
from shared.stores.memory import MemoryStore
from shared.telemetry import Telemetry
from tests.support import examples
from tests.support.consumers import build_consumer
from tests.support.handlers import PlaceOrder, order_id_of, place_order
from tests.support.listening import Listener, everything


class Broken:
    """An object on which every method call raises an exception."""

    def __getattr__(self, name: str) -> Any:
        def fail(*_: Any, **__: Any) -> Any:
            raise RuntimeError(f"broken {name}")

        return fail


class BrokenMeter:
    """A meter that creates instruments successfully, but the instruments raise when they are used."""

    def create_counter(self, *_: Any, **__: Any) -> Any:
        return Broken()

    create_histogram = create_counter


class UnreachableSpans(SpanExporter):
    def export(self, spans: Any) -> Any:
        raise ConnectionError("nobody there")


class UnreachableMetrics(MetricExporter):
    def export(self, metrics_data: MetricsData, timeout_millis: float = 0, **_: Any) -> MetricExportResult:
        raise ConnectionError("nobody there")

    def force_flush(self, timeout_millis: float = 0) -> bool:
        return False

    def shutdown(self, timeout_millis: float = 0, **_: Any) -> None:
        pass


async def consumed_twice(telemetry: Telemetry) -> list[type]:
    """Consume the same message twice and return the types of the two outcomes."""
    consumer = build_consumer(
        name="place_order",
        parse=PlaceOrder.from_delivery,
        partition=order_id_of,
        handler=place_order,
        store=MemoryStore(partition_property="orderId", hook=telemetry.hook),
        placement=InboxMarker(RetentionWindow(60)),
        publishes=(examples.ORDER_EVENTS,),
        traceparent=telemetry.traceparent,
        hook=telemetry.hook,
    )
    outcomes = []
    for _ in range(2):
        delivery = examples.delivery()
        with telemetry.message("place_order", "orders", [delivery]):
            outcomes.append(type(await consumer.consume(delivery)))
    return outcomes


@pytest.fixture
def broken_log() -> Iterator[None]:
    """Install a log handler that raises an exception for every record."""

    class Raising(logging.Handler):
        def emit(self, record: logging.LogRecord) -> None:
            raise RuntimeError("disk full")

    handler = Raising()
    logger = logging.getLogger("idempotency")
    level = logger.level
    logger.addHandler(handler)
    logger.setLevel(logging.DEBUG)
    yield
    logger.removeHandler(handler)
    logger.setLevel(level)


@pytest.mark.usefixtures("broken_log")
async def test_messages_are_deduplicated_even_if_metrics_tracing_and_logging_all_fail() -> None:
    broken: Any = Broken()
    meter: Any = BrokenMeter()
    assert await consumed_twice(Telemetry(meter, broken)) == [Processed, Duplicate]


async def test_a_metrics_failure_is_logged_and_other_logs_are_still_written(caplog: pytest.LogCaptureFixture) -> None:
    meter: Any = BrokenMeter()
    with caplog.at_level(logging.INFO, logger="idempotency"):
        await consumed_twice(Telemetry(meter, Listener().tracer))
    assert [record.outcome for record in caplog.records if hasattr(record, "outcome")] == ["processed", "duplicate"]
    assert "Telemetry failed" in caplog.text


async def test_an_unreachable_exporter_does_not_affect_deliveries() -> None:
    """Exporters run on background threads, so their exceptions do not reach the consumer."""
    reader = PeriodicExportingMetricReader(UnreachableMetrics(), export_interval_millis=1)
    meters = MeterProvider([reader], shutdown_on_exit=False)
    tracers = TracerProvider(shutdown_on_exit=False)
    tracers.add_span_processor(BatchSpanProcessor(UnreachableSpans(), schedule_delay_millis=1))
    try:
        telemetry = Telemetry(meters.get_meter("test"), tracers.get_tracer("test"))
        assert await consumed_twice(telemetry) == [Processed, Duplicate]
    finally:
        tracers.shutdown()
        meters.shutdown()


def test_telemetry_without_a_configured_provider_does_not_raise() -> None:
    telemetry = Telemetry.of_process()
    with telemetry.message("place_order", "orders", [examples.delivery()]):
        for event in everything():
            telemetry.hook(event)


async def test_a_handler_exception_propagates_through_the_invocation_span() -> None:
    telemetry = Listener().telemetry
    with pytest.raises(KeyError, match="secret"), telemetry.batch("c", "hub", []):
        raise KeyError("secret")
