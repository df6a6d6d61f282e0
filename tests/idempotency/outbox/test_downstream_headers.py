"""What a message hands on to the HTTP calls that it causes."""

from datetime import UTC, datetime
from typing import Any

import pytest

from shared.idempotency import DeduplicationKey, Delivery, NoStableKey, Origin, downstream_headers

TRACE = "00-" + "a" * 32 + "-" + "b" * 16 + "-01"
KEY = DeduplicationKey.of("add", "accounts", "m1")


def came(**changes: Any) -> Delivery:
    return Delivery(**{"source": "accounts", "message_id": "m1", "body": b""} | changes)


def origin(**changes: Any) -> Origin:
    parts = {"key": KEY, "partition": "1", "delivery": came(correlation_id="talk"), "traceparent": TRACE}
    return Origin(**(parts | {"at": datetime.now(UTC)} | changes))


def test_a_handler_passes_on_what_it_works_on() -> None:
    """Its trace, its conversation, and a key."""
    headers = dict(downstream_headers(origin()))
    assert headers.pop("Idempotency-Key") == downstream_headers(origin(at=None))["Idempotency-Key"]
    assert headers == {"traceparent": TRACE, "x-correlation-id": "talk"}
    assert downstream_headers(KEY) == {"Idempotency-Key": f'"{KEY.digest}"'}


def test_what_is_another_message_has_another_key() -> None:
    """So it is for another consumer, and for one in another partition, although they share an id."""
    others = [{}, {"key": DeduplicationKey.of("subtract", "accounts", "m1")}, {"partition": "2"}]
    assert len({downstream_headers(origin(**each))["Idempotency-Key"] for each in others}) == 3


def test_every_copy_of_a_delivery_has_the_same_key() -> None:
    """Without a consumer, by source and message id."""
    first, second = (downstream_headers(came(attempt=attempt, body=b"x" * attempt)) for attempt in (1, 2))
    assert first == second
    assert first["Idempotency-Key"] != downstream_headers(came(message_id="m2"))["Idempotency-Key"]
    assert first["x-correlation-id"] == "m1"


@pytest.mark.parametrize("trace", ["", "hello", TRACE.upper(), TRACE + "\r\nx: y", 7, None])
def test_what_is_no_trace_is_not_passed_on(trace: Any) -> None:
    """A property of the producer's becomes a header only as what it should be."""
    assert "traceparent" not in downstream_headers(came(properties={"traceparent": trace}))


def test_a_trace_in_bytes_is_a_trace() -> None:
    """As some AMQP clients send it."""
    assert downstream_headers(came(properties={"Diagnostic-Id": TRACE.encode()}))["traceparent"] == TRACE


@pytest.mark.parametrize("text", ["a\r\nx: y", "Größe", "\ud800"])
def test_what_no_header_can_carry_is_left_out(text: str) -> None:
    """No line of its own for whoever chooses a correlation id."""
    assert "x-correlation-id" not in downstream_headers(came(correlation_id=text))


def test_a_delivery_without_an_id_has_no_key() -> None:
    """A key that all such messages shared would swallow calls."""
    with pytest.raises(NoStableKey):
        downstream_headers(came(message_id=None))
