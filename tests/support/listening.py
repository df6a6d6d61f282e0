"""Helpers for telemetry tests: a `Telemetry` with in-memory exporters, and an example of each telemetry event."""

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from typing import Any

from opentelemetry.sdk.metrics import MeterProvider
from opentelemetry.sdk.metrics.export import HistogramDataPoint, InMemoryMetricReader
from opentelemetry.sdk.trace import ReadableSpan, TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter

from shared.idempotency import (
    Busy,
    ClaimLeft,
    DeduplicationKey,
    Delivery,
    DeliveryEnded,
    Duplicate,
    EffectDone,
    Event,
    Held,
    Ignored,
    LineBroken,
    Origin,
    OutboxMessage,
    OutboxParked,
    OutboxSent,
    OutboxStaged,
    OutboxWaiting,
    Outcome,
    Parked,
    Processed,
    Reason,
    Rejected,
    RelayRetrying,
    Retrying,
    SendRefusal,
    SettlementFailed,
    Stale,
    StillRunning,
    StoreCall,
    TimerChecked,
    TransientFailure,
    Unsent,
)
from shared.idempotency.outbox.stored_messages import unsent_document
from shared.telemetry import Telemetry
from tests.support import examples
from tests.support.clock import ManualClock

NOON = datetime(2026, 1, 31, 12, tzinfo=UTC)
KEY = "5f2c"
ATTEMPT_ID = "b" * 32
OUTBOX_ID = "9d41"


@dataclass(frozen=True)
class Point:
    """The sum and count that a metric recorded for one combination of attribute values."""

    attributes: Mapping[str, Any]
    sum: float
    count: int


@dataclass
class Listener:
    """Captures the metrics and spans that its `telemetry` emits."""

    clock: ManualClock = field(default_factory=ManualClock)

    def __post_init__(self) -> None:
        self._metrics = InMemoryMetricReader()
        self._spans = InMemorySpanExporter()
        # Without shutdown_on_exit=False, exit handlers would keep both providers alive until the process ends.
        meters = MeterProvider([self._metrics], shutdown_on_exit=False)
        tracers = TracerProvider(shutdown_on_exit=False)
        tracers.add_span_processor(SimpleSpanProcessor(self._spans))
        self.tracer = tracers.get_tracer("test")
        self.telemetry = Telemetry(meters.get_meter("test"), self.tracer, self.clock)

    def metrics(self) -> dict[str, list[Point]]:
        """Return the time series of each metric, by metric name."""
        data = self._metrics.get_metrics_data()
        return {
            metric.name: [_point(point) for point in metric.data.data_points]
            for resource in (data.resource_metrics if data else ())
            for scope in resource.scope_metrics
            for metric in scope.metrics
        }

    def units(self) -> dict[str, tuple[str, str]]:
        """Return the kind and unit of each metric, by metric name."""
        data = self._metrics.get_metrics_data()
        return {
            metric.name: ("counter" if hasattr(metric.data, "is_monotonic") else "histogram", metric.unit or "")
            for resource in (data.resource_metrics if data else ())
            for scope in resource.scope_metrics
            for metric in scope.metrics
        }

    def spans(self) -> list[ReadableSpan]:
        """Return the finished spans in the order in which they ended."""
        return list(self._spans.get_finished_spans())


def ended(outcome: Outcome | None = None, error: Exception | None = None, **changes: Any) -> DeliveryEnded:
    parts: dict[str, Any] = {
        "consumer": "place_order",
        "delivery": examples.delivery(b"secret body", attempt=2, correlation_id="c-9", enqueued_at=NOON),
        "key": KEY,
        "attempt_id": ATTEMPT_ID,
        "outcome": outcome,
        "error": error,
        "seconds": 0.25,
    }
    return DeliveryEnded(**parts | changes)


def raised(text: str) -> KeyError:
    try:
        raise KeyError(text)
    except KeyError as error:
        return error


def retrying(delivery: Delivery | None = None) -> Retrying:
    """Return the telemetry event for a delivery that is retried after a transient failure."""
    delivery = delivery or examples.delivery(b"secret body", attempt=2, correlation_id="c-9")
    cause = TransientFailure("503")
    return Retrying(consumer="place_order", delivery=delivery, key=KEY, cause=cause, delay=0.5)


def store_call(operation: str = "commit", status: int = 200, seconds: float = 0.004) -> StoreCall:
    return StoreCall(
        operation=operation,
        container="orders",
        status=status,
        request_charge=23.1,
        started_at=NOON,
        seconds=seconds,
    )


def settlement_failed() -> SettlementFailed:
    """Return the telemetry event for a Service Bus message that could not be completed."""
    return SettlementFailed(
        consumer="place_order",
        source="orders",
        message_id="1001/placed",
        settlement="complete",
        error=OSError("gone"),
    )


def parked(delivery: Delivery | None = None) -> Parked:
    """Return the telemetry event for a malformed message that was set aside for an operator to review."""
    delivery = delivery or examples.delivery(b"secret body", attempt=2, correlation_id="c-9")
    return Parked(consumer="place_order", delivery=delivery, reason=Reason.MALFORMED)


def held(*, others_got_through: bool = False) -> Held:
    """Return the telemetry event for a message that will be redelivered because its handler keeps raising."""
    return Held(
        consumer="place_order",
        delivery=examples.delivery(b"secret body", attempt=2, correlation_id="c-9"),
        key=KEY,
        error=raised("secret"),
        calls=2,
        seconds=65.0,
        others_got_through=others_got_through,
    )


def line_broken(*, stopped: bool = True) -> LineBroken:
    """Return the telemetry event for a rejected message in a session. If `stopped`, the message blocks the session."""
    delivery = examples.delivery(b"secret body", attempt=2, correlation_id="c-9")
    return LineBroken(consumer="place_order", delivery=delivery, key=KEY, reason=Reason.REFUSED, stopped=stopped)


def effect_done(how: str = "performed") -> EffectDone:
    """Return the telemetry event for a finished external call.

    `how` is "performed" if the call was made now, or "found" if a look-up showed that an earlier call succeeded.
    """
    return EffectDone(consumer="place_order", key=KEY, effect="charge", how=how, seconds=0.5)


def claim_left(*, needs_a_person: bool = False, seconds: float = 400.0) -> ClaimLeft:
    """Return the telemetry event for a message that was left unfinished.

    A worker took a lease on the message in order to make an external call, but never committed the result.
    """
    return ClaimLeft(
        consumer="place_order",
        source="orders",
        message_id="1001/placed",
        key=KEY,
        seconds=seconds,
        needs_a_person=needs_a_person,
    )


def staged() -> OutboxStaged:
    """Return the telemetry event for an outgoing message that was committed to the outbox."""
    return OutboxStaged(consumer="place_order", key=KEY, destination="order-events", message_id=OUTBOX_ID)


def sent(*, again: bool = False, by: str = "feed") -> OutboxSent:
    """Return the telemetry event for an outbox message that the broker accepted."""
    return OutboxSent(
        container="orders",
        key=KEY,
        destination="order-events",
        message_id=OUTBOX_ID,
        by=by,
        again=again,
        seconds=0.75,
    )


def refused(reason: SendRefusal = SendRefusal.TOO_LARGE, *, key_waits: bool = False) -> OutboxParked:
    """Return the telemetry event for an outbox message that the broker rejected permanently."""
    return OutboxParked(
        container="orders",
        key=KEY,
        destination="order-events",
        document=f"outbox-{OUTBOX_ID}",
        reason=reason,
        description="300000 bytes, and 262144 are taken",
        key_waits=key_waits,
    )


def unsent_members(traceparent: str | None = None) -> dict[str, Any]:
    """Return the outbox document of an example unsent message, with `traceparent` as its W3C trace context."""
    delivery = examples.delivery(b"secret body")
    key = DeduplicationKey.of("place_order", "orders", delivery.message_id)
    origin = Origin(key=key, partition="1001", delivery=delivery, traceparent=traceparent, at=NOON)
    message = OutboxMessage(destination="order-events", body=b"secret body")
    return unsent_document(origin, message, OUTBOX_ID, sequence=0)


def unsent(traceparent: str | None = None) -> Unsent:
    """Return the outbox document from `unsent_members` as a parsed `Unsent` object."""
    entry = Unsent.read(unsent_members(traceparent), partition="1001", etag="1")
    assert entry is not None
    return entry


def waiting(oldest: float = 0.0) -> OutboxWaiting:
    """Return the telemetry event that reports how long the oldest overdue outbox message has waited, in seconds."""
    return OutboxWaiting(container="orders", oldest=oldest)


def relay_retrying(
    cause: Exception | None = None, refusal: SendRefusal | None = None, destination: str | None = "order-events"
) -> RelayRetrying:
    """Return the telemetry event for outbox messages that could not be sent and will be retried."""
    cause = cause or TransientFailure("connection refused")
    return RelayRetrying(container="orders", destination=destination, waiting=3, cause=cause, refusal=refusal)


def everything() -> list[Event]:
    """Return an example of every type of telemetry event, and of every outcome of processing a message."""
    return [
        ended(Processed({"secret": "result"})),
        ended(Duplicate(None, NOON)),
        ended(Stale("overtaken")),
        ended(Ignored("unwanted")),
        ended(Busy("claimed by another worker")),
        *(ended(Rejected(reason, "why")) for reason in Reason),
        ended(error=raised("secret")),
        *(store_call(operation) for operation in ("read", "read_many", "commit", "unsent", "claimedUntil")),
        retrying(),
        replace(retrying(), released=True),
        replace(retrying(), cause=raised("secret")),
        replace(retrying(), waited=0.0),
        settlement_failed(),
        parked(),
        StillRunning(consumer="place_order", delivery=retrying().delivery, key=KEY, seconds=60.0, waiting_at="app.f"),
        held(),
        *(TimerChecked(consumer="billing", overdue=0, crashed=0, failing=n, rejected=0, held=0) for n in (0, 3)),
        *(line_broken(stopped=stopped) for stopped in (True, False)),
        *(effect_done(how) for how in ("performed", "found")),
        *(claim_left(needs_a_person=needed) for needed in (False, True)),
        staged(),
        *(sent(again=again) for again in (False, True)),
        *(refused(reason) for reason in SendRefusal),
        *(waiting(oldest) for oldest in (0.0, 400.0)),
        relay_retrying(),
        relay_retrying(KeyError("secret")),
        relay_retrying(OSError("NotAllowed: no claim"), SendRefusal.NOT_ALLOWED),
    ]


def _point(point: Any) -> Point:
    if isinstance(point, HistogramDataPoint):
        return Point(dict(point.attributes or {}), point.sum, point.count)
    return Point(dict(point.attributes or {}), point.value, 1)
