"""Reads the producer's trace context from the properties of a message (W3C, "Trace Context")."""

from collections.abc import Iterable, Mapping

from opentelemetry.context import Context
from opentelemetry.trace import SpanContext, format_span_id, format_trace_id, get_current_span
from opentelemetry.trace.propagation.tracecontext import TraceContextTextMapPropagator

from ..idempotency import Delivery, Property

_PARENTS = ("traceparent", "Diagnostic-Id")
"""The W3C name and the Azure SDKs' name of the trace context property. If both are present, they are equal."""
_STATE = "tracestate"
_FORMAT = TraceContextTextMapPropagator()


def producers_of(messages: Iterable[Mapping[str, Property]]) -> list[SpanContext]:
    """Return the distinct trace contexts in the messages' properties, in order. Invalid contexts are skipped."""
    found = [context for properties in messages if (context := _producer_of(properties))]
    return list({(context.trace_id, context.span_id): context for context in found}.values())


def traceparent_for(delivery: Delivery) -> str | None:
    """Return the `traceparent` for outgoing messages: the current span's, or else the incoming message's."""
    here = get_current_span().get_span_context()
    context = here if here.is_valid else _producer_of(delivery.properties)
    if context is None:
        return None
    trace_id, span_id = format_trace_id(context.trace_id), format_span_id(context.span_id)
    return f"00-{trace_id}-{span_id}-{context.trace_flags:02x}"


def _producer_of(properties: Mapping[str, Property]) -> SpanContext | None:
    for name in _PARENTS:
        if name not in properties:
            continue
        carrier = {"traceparent": _text(properties.get(name)), _STATE: _text(properties.get(_STATE))}
        context = get_current_span(_FORMAT.extract(carrier, Context())).get_span_context()
        if context.is_valid:
            return context
    return None


def _text(value: Property) -> str:
    match value:
        case str():
            return value
        case bytes():
            return value.decode("ascii", errors="replace")
    return ""
