"""Everything that is told of one worker's deliveries, in one object: a `Hook`, and what transports observe with."""

from collections.abc import Sequence
from contextlib import AbstractContextManager
from typing import Self

from opentelemetry import metrics, trace

from ..idempotency import Clock, Delivery, DeliveryEnded, Event, SystemClock, Unsent
from . import logs, tracebacks
from .harmless import harmless
from .metrics import Metrics
from .producers import traceparent_for
from .traces import Traces
from .underway import underway

_SCOPE = "idempotency"
"""Whose metrics and spans these are (OpenTelemetry, "Instrumentation scope")."""


class Telemetry:
    """Tells metrics, spans and log lines. Nothing in here raises: a delivery does not fail for its telemetry."""

    def __init__(self, meter: metrics.Meter, tracer: trace.Tracer, clock: Clock | None = None) -> None:
        """`clock` tells how old things are; the machine's own if None."""
        self._metrics = Metrics(meter, clock or SystemClock())
        self._traces = Traces(tracer)

    @classmethod
    def of_process(cls) -> Self:
        """For whoever listens in this process, now or later."""
        return cls(metrics.get_meter(_SCOPE), trace.get_tracer(_SCOPE))

    def hook(self, event: Event) -> None:
        """A `Hook`."""
        if isinstance(event, DeliveryEnded) and (invocation := underway()):
            invocation.ended.append(event)
        for tell in (self._metrics.tell, self._traces.tell, tracebacks.tell, logs.tell):
            harmless(tell, event)

    def message(self, consumer: str, queue: str, deliveries: Sequence[Delivery]) -> AbstractContextManager[None]:
        """Observe one message of a Service Bus queue, with all the deliveries it brings."""
        return self._traces.message(consumer, queue, deliveries)

    def batch(self, consumer: str, hub: str, deliveries: Sequence[Delivery]) -> AbstractContextManager[None]:
        """Observe one batch of an event hub."""
        return self._traces.batch(consumer, hub, deliveries)

    def request(self, consumer: str, route: str, deliveries: Sequence[Delivery]) -> AbstractContextManager[None]:
        """Observe one HTTP request, with all the deliveries it brings."""
        return self._traces.request(consumer, route, deliveries)

    def page(self, container: str, entries: Sequence[Unsent]) -> AbstractContextManager[None]:
        """Observe a relay that sends and marks what one page of its feed has brought."""
        return self._traces.page(container, entries)

    def traceparent(self, delivery: Delivery) -> str | None:
        """The trace that whatever this delivery causes belongs to (W3C, "Trace Context"): that of the span in which it
        is processed, or its producer's where there is no span; None where there is neither."""
        return harmless(traceparent_for, delivery)
