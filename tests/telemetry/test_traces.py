"""Tests the spans that invocations produce, using OpenTelemetry's in-memory exporter."""

import asyncio
from datetime import timedelta

import pytest
from opentelemetry import trace
from opentelemetry.sdk.trace import ReadableSpan
from opentelemetry.trace import SpanKind, StatusCode

from shared.idempotency import Delivery, Processed, Property, Reason, Rejected, TransientFailure
from shared.telemetry import Telemetry
from tests.support import examples
from tests.support.listening import ATTEMPT_ID, KEY, NOON, Listener, effect_done, ended, store_call, unsent

_TRACE, _SPAN = "4bf92f3577b34da6a3ce929d0e0e4736", "00f067aa0ba902b7"
_PARENT = f"00-{_TRACE}-{_SPAN}-01"
_NANOSECONDS = 1_000_000_000


@pytest.fixture
def listener() -> Listener:
    return Listener()


def sent(message_id: str = "1001/placed", **properties: Property) -> Delivery:
    """Return a received message that has these application properties."""
    return examples.delivery(message_id=message_id, properties=properties)


def sent_in(trace_id: int, span_id: int) -> Delivery:
    """Return a received message whose `traceparent` property has this trace id and span id."""
    return sent(f"m-{trace_id}-{span_id}", traceparent=f"00-{trace_id:032x}-{span_id:016x}-01")


def link_ids(span: ReadableSpan) -> list[tuple[int, int]]:
    return [(link.context.trace_id, link.context.span_id) for link in span.links]


def consume(listener: Listener, delivery: Delivery, error: Exception | None = None) -> ReadableSpan:
    """Simulate an invocation with one message and return its span."""
    with listener.telemetry.message("place_order", "orders", [delivery]):
        listener.telemetry.hook(ended(None if error else Processed(None), error, delivery=delivery))
        if error:
            raise error
    return listener.spans()[-1]


def receive(listener: Listener, *deliveries: Delivery) -> ReadableSpan:
    """Simulate an invocation with a batch and return its span."""
    with listener.telemetry.batch("record_movement", "stock-movements", deliveries):
        for delivery in deliveries:
            listener.telemetry.hook(ended(Processed(None), delivery=delivery))
    return listener.spans()[-1]


@pytest.mark.parametrize(
    "properties",
    [
        {"traceparent": _PARENT},
        {"Diagnostic-Id": _PARENT},
        {"traceparent": _PARENT.encode(), "tracestate": b"vendor=1"},
        {"traceparent": "no trace context", "Diagnostic-Id": _PARENT},
    ],
    ids=["W3C", "Azure", "bytes", "one of two"],
)
def test_a_message_continues_its_producers_trace(listener: Listener, properties: dict[str, Property]) -> None:
    """The trace context is read from `traceparent` (W3C) or from `Diagnostic-Id` (set by the Azure SDKs)."""
    span = consume(listener, sent(**properties))
    assert span.parent is not None
    assert (f"{span.parent.trace_id:032x}", f"{span.parent.span_id:016x}") == (_TRACE, _SPAN)
    assert (span.name, span.kind) == ("process orders", SpanKind.CONSUMER)


@pytest.mark.parametrize(
    "value",
    [None, "", 7, "|1f.2.", "00-0-0-00", f"00-{'0' * 32}-{_SPAN}-01"],
    ids=["none", "empty", "number", "old", "short", "zero"],
)
def test_an_invalid_trace_context_starts_a_new_trace(listener: Listener, value: Property) -> None:
    span = consume(listener, sent(**{"Diagnostic-Id": value}))
    assert span.parent is None
    assert span.links == ()


def test_a_host_span_in_another_trace_is_linked(listener: Listener) -> None:
    with listener.tracer.start_as_current_span("invocation") as host:
        span = consume(listener, sent(traceparent=_PARENT))
    assert f"{span.context.trace_id:032x}" == _TRACE
    assert link_ids(span) == [(host.get_span_context().trace_id, host.get_span_context().span_id)]


def test_a_host_that_continued_the_producers_trace_is_the_parent(listener: Listener) -> None:
    producer = trace.SpanContext(int(_TRACE, 16), int(_SPAN, 16), is_remote=True, trace_flags=trace.TraceFlags(1))
    there = trace.set_span_in_context(trace.NonRecordingSpan(producer))
    with listener.tracer.start_as_current_span("invocation", there) as host:
        span = consume(listener, sent(traceparent=_PARENT))
    assert span.parent == host.get_span_context()
    assert span.links == ()


def test_without_a_producer_trace_context_the_host_span_is_the_parent(listener: Listener) -> None:
    with listener.tracer.start_as_current_span("invocation") as host:
        span = consume(listener, sent())
    assert span.parent == host.get_span_context()


def test_a_request_continues_its_clients_trace(listener: Listener) -> None:
    with listener.telemetry.request("accept_order", "orders", [sent(traceparent=_PARENT)]):
        pass
    span = listener.spans()[-1]
    assert span.parent is not None
    assert f"{span.parent.trace_id:032x}" == _TRACE
    assert (span.name, span.kind) == ("process orders", SpanKind.SERVER)
    assert (span.attributes or {})["http.route"] == "orders"


def test_a_batch_links_to_each_events_producer(listener: Listener) -> None:
    """A span can have only one parent. A batch's span is a child of the host's span, with links to the producers'."""
    with listener.tracer.start_as_current_span("invocation") as host:
        span = receive(listener, sent_in(1, 1), sent_in(2, 2), sent_in(1, 1), sent("m-9"), sent_in(1, 3))
    assert span.parent == host.get_span_context()
    assert link_ids(span) == [(1, 1), (2, 2), (1, 3)]
    assert (span.name, span.kind) == ("process stock-movements", SpanKind.CONSUMER)


def test_a_batch_of_one_event_links_too(listener: Listener) -> None:
    """The shape of a trace must not depend on how many events happened to arrive together."""
    span = receive(listener, sent_in(1, 1))
    assert (span.parent, link_ids(span)) == (None, [(1, 1)])


def test_a_span_records_the_message_ids_and_the_outcome(listener: Listener) -> None:
    delivery = examples.delivery(attempt=3, correlation_id="c-9")
    with listener.telemetry.message("place_order", "orders", [delivery]):
        listener.telemetry.hook(ended(Rejected(Reason.MALFORMED, "why"), delivery=delivery))
    [span] = listener.spans()
    recorded = {name: value for name, value in (span.attributes or {}).items() if "." not in name}
    assert recorded == {
        "consumer": "place_order",
        "messageId": "1001/placed",
        "correlationId": "c-9",
        "attempt": 3,
        "key": KEY,
        "attemptId": ATTEMPT_ID,
        "outcome": "rejected",
        "reason": "Malformed",
    }
    assert span.status.status_code is StatusCode.UNSET


def test_a_batch_span_counts_its_deliveries_by_outcome(listener: Listener) -> None:
    """The batch's span has no message ids. They are in the log records of the individual deliveries."""
    batch = [sent(f"m-{n}") for n in range(3)]
    with listener.telemetry.batch("record_movement", "stock-movements", batch):
        for delivery in batch[:2]:
            listener.telemetry.hook(ended(Processed(None), delivery=delivery))
        listener.telemetry.hook(ended(Rejected(Reason.MALFORMED, "why"), delivery=batch[2]))
    [span] = listener.spans()
    attributes = dict(span.attributes or {})
    assert (attributes["processed"], attributes["rejected"]) == (2, 1)
    assert attributes["messaging.batch.message_count"] == 3
    assert attributes.keys().isdisjoint({"messageId", "key", "outcome", "duplicate"})


def test_an_invocation_that_raises_fails_its_span(listener: Listener) -> None:
    """Only the exception's class is recorded, because its text may contain data from the message body."""
    with pytest.raises(TransientFailure):
        consume(listener, sent(), TransientFailure("secret"))
    [span] = listener.spans()
    assert (span.status.status_code, span.status.description) == (StatusCode.ERROR, "TransientFailure")
    assert (span.attributes or {})["error"] == "TransientFailure"
    assert "secret" not in span.to_json()


def test_a_database_request_is_a_child_span_of_the_delivery(listener: Listener) -> None:
    """The span is created after the request has finished, but has the request's real start and end times."""
    with listener.telemetry.message("place_order", "orders", [sent()]):
        listener.telemetry.hook(store_call(seconds=0.5))
    request, delivery = listener.spans()
    assert request.parent == delivery.context
    assert (request.name, request.kind) == ("commit orders", SpanKind.CLIENT)
    began, over = (int((NOON + timedelta(seconds=seconds)).timestamp() * _NANOSECONDS) for seconds in (0, 0.5))
    assert (request.start_time, request.end_time) == (began, over)
    attributes = request.attributes or {}
    assert [attributes[name] for name in ("operation", "container", "status", "requestCharge")] == [
        "commit",
        "orders",
        200,
        23.1,
    ]


@pytest.mark.parametrize(("status", "expected"), [(0, "ERROR"), (200, "UNSET"), (304, "UNSET"), (429, "ERROR")])
def test_a_database_request_with_an_error_status_or_no_response_fails_its_span(
    listener: Listener, status: int, expected: str
) -> None:
    listener.telemetry.hook(store_call(status=status))
    [span] = listener.spans()
    assert span.status.status_code.name == expected


def test_an_effect_is_a_child_span_with_the_duration_of_the_call(listener: Listener) -> None:
    with listener.telemetry.message("place_order", "orders", [sent()]):
        listener.telemetry.hook(effect_done())
    effect, delivery = listener.spans()
    assert effect.parent == delivery.context
    assert (effect.name, effect.kind) == ("effect charge", SpanKind.CLIENT)
    assert (effect.end_time or 0) - (effect.start_time or 0) == 0.5 * _NANOSECONDS


async def test_concurrent_deliveries_each_get_their_own_database_spans(listener: Listener) -> None:

    async def invocation(order: str) -> None:
        delivery = sent(order)
        with listener.telemetry.message("place_order", "orders", [delivery]):
            await asyncio.sleep(0)
            listener.telemetry.hook(store_call())
            await asyncio.sleep(0)
            listener.telemetry.hook(ended(Processed(None), delivery=delivery))

    await asyncio.gather(*(invocation(f"m-{n}") for n in range(4)))
    spans = listener.spans()
    deliveries = {
        span.context.span_id: (span.attributes or {})["messageId"] for span in spans if span.kind is SpanKind.CONSUMER
    }
    requests = [deliveries[span.parent.span_id] for span in spans if span.kind is SpanKind.CLIENT and span.parent]
    assert sorted(requests) == sorted(deliveries.values()) == [f"m-{n}" for n in range(4)]


def test_a_published_message_carries_the_context_of_the_span_that_published_it(listener: Listener) -> None:
    """The next consumer's span then becomes a child of the publishing span, in the original producer's trace."""
    delivery = sent(traceparent=_PARENT)
    with listener.telemetry.message("place_order", "orders", [delivery]):
        passed_on = listener.telemetry.traceparent(delivery)
    [span] = listener.spans()
    assert passed_on == f"00-{_TRACE}-{span.context.span_id:016x}-01"


def test_without_a_span_the_producers_trace_is_passed_on(listener: Listener) -> None:
    """There is no span outside an invocation, or when no tracer provider is configured."""
    delivery = sent(**{"Diagnostic-Id": _PARENT})
    assert listener.telemetry.traceparent(delivery) == _PARENT
    assert listener.telemetry.traceparent(sent()) is None
    unconfigured = Telemetry.of_process()
    with unconfigured.message("place_order", "orders", [delivery]):
        assert unconfigured.traceparent(delivery) == _PARENT


def test_a_relay_span_links_to_the_spans_that_published_its_messages(listener: Listener) -> None:
    """The span for sending outbox messages is a child of the host's span, and the parent of its database requests."""
    entries = [unsent(f"00-{trace_id:032x}-{1:016x}-01") for trace_id in (1, 2, 1)]
    with listener.tracer.start_as_current_span("invocation") as host, listener.telemetry.page("orders", entries):
        listener.telemetry.hook(store_call())
    request, page, _ = listener.spans()
    assert (page.name, page.parent, link_ids(page)) == ("relay orders", host.get_span_context(), [(1, 1), (2, 1)])
    assert dict(page.attributes or {}) == {"container": "orders", "messages": 3}
    assert request.parent == page.context


def test_an_exception_in_the_relay_fails_its_span_with_the_class_name(listener: Listener) -> None:
    with pytest.raises(TransientFailure), listener.telemetry.page("orders", [unsent()]):
        raise TransientFailure("secret")
    [span] = listener.spans()
    assert (span.status.status_code, (span.attributes or {})["error"]) == (StatusCode.ERROR, "TransientFailure")


def test_a_change_feed_page_without_outbox_messages_gets_no_span(listener: Listener) -> None:
    """The change feed reports all writes, not just new outbox messages, so many of its pages have nothing to send."""
    with listener.telemetry.page("orders", []):
        pass
    assert listener.spans() == []
