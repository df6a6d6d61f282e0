"""Creates spans for invocations, database requests and external calls (effects). See docs/reference/telemetry.md."""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext
from functools import partial
from time import time_ns

from opentelemetry import context, trace
from opentelemetry.trace import Link, NonRecordingSpan, Span, SpanKind, StatusCode

from ..idempotency import Delivery, DeliveryEnded, EffectDone, Event, Property, StoreCall, Unsent
from .bounded import bounded_id
from .ends import end_in, reason_in
from .harmless import call_logging_errors
from .producers import producers_of
from .underway import UNDERWAY, Underway, underway

type Attributes = Mapping[str, str | int | float]

_NANOSECONDS = 1_000_000_000
_FIRST_ERROR = 400
"""The lowest HTTP error status (RFC 9110). Status 0, which means that there was no response, is an error too."""


class Traces:
    """Creates a span for each invocation, with a child span for each database request and external call (effect)."""

    def __init__(self, tracer: trace.Tracer, on_end: Callable[[Sequence[DeliveryEnded]], None] | None = None) -> None:
        """`on_end` is called when an invocation returns or raises. It receives the result of each message handled."""
        self._tracer = tracer
        self._on_end = on_end

    def message(self, consumer: str, queue: str, deliveries: Sequence[Delivery]) -> AbstractContextManager[None]:
        """Trace a Service Bus message in a span that continues its producer's trace."""
        return self._in_span(partial(self._start_message, consumer, queue, deliveries), Underway(consumer, deliveries))

    def batch(self, consumer: str, hub: str, deliveries: Sequence[Delivery]) -> AbstractContextManager[None]:
        """Trace an Event Hubs batch. A span can have only one parent, so it links to the producers' traces instead."""
        return self._in_span(partial(self._start_batch, consumer, hub, deliveries), Underway(consumer, deliveries))

    def request(self, consumer: str, route: str, deliveries: Sequence[Delivery]) -> AbstractContextManager[None]:
        """Trace an HTTP request in a span that continues the client's trace."""
        return self._in_span(partial(self._start_request, consumer, route, deliveries), Underway(consumer, deliveries))

    def page(self, container: str, entries: Sequence[Unsent]) -> AbstractContextManager[None]:
        """Create a span for sending the outbox messages found in one page of the change feed.

        The span links to the spans that published those messages. Most pages have no outbox messages and get no span.
        """
        return self._in_span(partial(self._start_page, container, entries)) if entries else nullcontext()

    def tell(self, event: Event) -> None:
        """Create a span if the event reports a finished database request or external call (effect)."""
        if not isinstance(event, StoreCall | EffectDone) or _is_unsampled():
            return
        match event:
            case StoreCall():
                began = int(event.started_at.timestamp() * _NANOSECONDS)
                attributes: Attributes = {
                    "operation": event.operation,
                    "container": event.container,
                    "status": event.status,
                    "requestCharge": event.request_charge,
                    "db.system.name": event.system,
                }
                name = f"{event.operation} {event.container}"
                span = self._tracer.start_span(name, kind=SpanKind.CLIENT, attributes=attributes, start_time=began)
                if event.status == 0 or event.status >= _FIRST_ERROR:
                    span.set_status(StatusCode.ERROR)
                span.end(began + int(event.seconds * _NANOSECONDS))
            case EffectDone():
                finished = time_ns()
                began = finished - int(event.seconds * _NANOSECONDS)
                attributes = {"effect": event.effect, "how": event.how}
                name = f"effect {event.effect}"
                self._tracer.start_span(name, kind=SpanKind.CLIENT, attributes=attributes, start_time=began).end(
                    finished
                )

    def _start_message(self, consumer: str, queue: str, deliveries: Sequence[Delivery]) -> Span:
        parent, links = _parent_and_links(deliveries)
        return self._start("servicebus", queue, {"consumer": consumer}, parent, links)

    def _start_request(self, consumer: str, route: str, deliveries: Sequence[Delivery]) -> Span:
        parent, links = _parent_and_links(deliveries)
        # The attribute `http.route` is from OpenTelemetry, "Semantic conventions for HTTP spans".
        attributes: Attributes = {"consumer": consumer, "http.route": route}
        return self._tracer.start_span(f"process {route}", parent, SpanKind.SERVER, attributes, links)

    def _start_batch(self, consumer: str, hub: str, deliveries: Sequence[Delivery]) -> Span:
        attributes: Attributes = {"consumer": consumer, "messaging.batch.message_count": len(deliveries)}
        span = self._start("eventhubs", hub, attributes, context.get_current(), ())
        return _linked(span, (delivery.properties for delivery in deliveries))

    def _start_page(self, container: str, entries: Sequence[Unsent]) -> Span:
        attributes: Attributes = {"container": container, "messages": len(entries)}
        span = self._tracer.start_span(f"relay {container}", attributes=attributes)
        return _linked(span, (entry.message.properties for entry in entries if entry.message))

    def _start(
        self, system: str, source: str, attributes: Attributes, parent: context.Context, links: Sequence[Link]
    ) -> Span:
        # The attribute names are from OpenTelemetry, "Semantic conventions for messaging spans".
        attributes = {
            "messaging.system": system,
            "messaging.operation.type": "process",
            "messaging.destination.name": source,
            **attributes,
        }
        return self._tracer.start_span(f"process {source}", parent, SpanKind.CONSUMER, attributes, links)

    @contextmanager
    def _in_span(self, start: Callable[[], Span], invocation: Underway | None = None) -> Iterator[None]:
        """Run the `with` block in the span that `start` creates.

        During the block, the context variable `UNDERWAY` holds `invocation`, which tracks the messages being handled.
        """
        before = UNDERWAY.set(invocation)
        span = call_logging_errors(start) or trace.get_current_span()
        here = context.attach(trace.set_span_in_context(span))
        error: BaseException | None = None
        try:
            yield
        except BaseException as raised:
            error = raised
            raise
        finally:
            if invocation and self._on_end:
                invocation.finished = True
                call_logging_errors(self._on_end, invocation.ended)
            context.detach(here)
            call_logging_errors(_end, span, invocation, error)
            UNDERWAY.reset(before)


def _linked(span: Span, messages: Iterable[Mapping[str, Property]]) -> Span:
    """Link a span to the traces of the messages' producers. If the span is not sampled, skip that work."""
    if span.is_recording():
        for producer in producers_of(messages):
            span.add_link(producer)
    return span


def _is_unsampled() -> bool:
    """Return whether sampling dropped the current invocation's span, in which case no child spans are needed."""
    span = trace.get_current_span()
    if span.is_recording():
        return False
    parent = span.get_span_context()
    return underway() is not None or (parent.is_valid and not parent.is_remote and not parent.trace_flags.sampled)


def _parent_and_links(deliveries: Sequence[Delivery]) -> tuple[context.Context, list[Link]]:
    """Choose the parent and the links for the span of a message or request.

    The parent is the producer's span, and the Functions host's span becomes a link. If there is no producer context, or
    the host has already continued the producer's trace, the parent is the host's span.
    """
    parent = context.get_current()
    host = trace.get_current_span(parent).get_span_context()
    for producer in producers_of(delivery.properties for delivery in deliveries)[:1]:
        if producer.trace_id != host.trace_id:
            parent = trace.set_span_in_context(NonRecordingSpan(producer), parent)
            return parent, [Link(host)] if host.is_valid else []
    return parent, []


def _end(span: Span, invocation: Underway | None, error: BaseException | None) -> None:
    """End the span. Only an exception's class is recorded, because its text may quote the message body.

    The Functions host logs the full exception.
    """
    if invocation and span.is_recording():
        span.set_attributes(_delivery_attributes(invocation) if invocation.only else _outcome_counts(invocation))
    if error:
        span.set_attribute("error", type(error).__name__)
        span.set_status(StatusCode.ERROR, type(error).__name__)
    span.end()


def _delivery_attributes(invocation: Underway) -> Attributes:
    [delivery] = invocation.deliveries
    attributes = {
        "messageId": bounded_id(delivery.message_id),
        "correlationId": bounded_id(delivery.correlation_id),
        "attempt": delivery.attempt,
    }
    if end := invocation.end_of(delivery):
        reason = reason_in(end)
        attributes |= {
            "key": end.key,
            "messageId": bounded_id(end.identity or delivery.message_id),
            "attemptId": end.attempt_id,
            "outcome": end_in(end).value,
            "reason": reason.value if reason else None,
        }
    return {name: value for name, value in attributes.items() if value is not None}


def _outcome_counts(invocation: Underway) -> Attributes:
    return Counter(end_in(end).value for end in invocation.ended)
