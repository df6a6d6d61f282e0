"""Tests that text from producers is truncated and made valid UTF-8 before it goes into telemetry."""

import logging
from dataclasses import replace
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from shared.idempotency import (
    ClaimLeft,
    Delivery,
    EffectDone,
    Event,
    OutboxParked,
    OutboxSent,
    OutboxStaged,
    OutboxWaiting,
    Processed,
    Reason,
    Rejected,
    RelayRetrying,
    Retrying,
    SettlementFailed,
    StoreCall,
    TimerChecked,
    TransientFailure,
)
from shared.telemetry.bounded import bounded_id, bounded_text
from tests.support import examples
from tests.support.listening import Listener, ended, everything, refused, retrying, sent, settlement_failed

LONG = "4111" * 50_000
_STANDARD_FIELDS = set(vars(logging.makeLogRecord({}))) | {"message"}


def enormous() -> Delivery:
    """Return a received message with very long ids, which some protocols allow."""
    return examples.delivery(message_id=LONG, correlation_id=LONG, source=LONG)


def enlarged(event: Event) -> Event:
    """Return the telemetry event with a very long value in each field whose text comes from outside the app."""
    match event:
        case StoreCall() | EffectDone() | OutboxStaged() | OutboxWaiting() | TimerChecked():
            return event  # No field comes from outside the app.
        case OutboxSent():
            return replace(event, key=LONG, destination=LONG, message_id=LONG)
        case OutboxParked():
            return replace(event, key=LONG, destination=LONG, document=LONG, description=LONG)
        case ClaimLeft():
            return replace(event, source=LONG, message_id=LONG, key=LONG)
        case RelayRetrying():
            return replace(event, destination=LONG, cause=TransientFailure(LONG))
        case SettlementFailed():
            return replace(event, source=LONG, message_id=LONG, error=OSError(LONG))
        case Retrying():
            return replace(event, delivery=enormous(), cause=TransientFailure(LONG))
    return replace(event, delivery=enormous())


EVENTS = [*everything(), ended(Rejected(Reason.MALFORMED, LONG)), retrying(), settlement_failed()]


@pytest.mark.parametrize("event", [enlarged(event) for event in EVENTS], ids=lambda event: type(event).__name__)
def test_log_fields_and_messages_are_truncated(event: Event, caplog: pytest.LogCaptureFixture) -> None:
    """Ids are limited to 256 characters, descriptions and errors to 1,024, and the log message to under 2,000."""
    with caplog.at_level(logging.DEBUG, logger="idempotency"):
        Listener().telemetry.hook(event)
    [record] = caplog.records
    texts = {
        name: value for name, value in vars(record).items() if name not in _STANDARD_FIELDS and isinstance(value, str)
    }
    assert all(len(value) <= (1024 if name in {"description", "error"} else 256) for name, value in texts.items())
    assert len(record.getMessage()) < 2000


def test_span_attributes_are_truncated() -> None:
    listener, delivery = Listener(), enormous()
    with listener.telemetry.message("place_order", "orders", [delivery]):
        listener.telemetry.hook(ended(Processed(None), delivery=delivery))
    [span] = listener.spans()
    attributes: dict[str, Any] = dict(span.attributes or {})
    assert {len(attributes[name]) for name in ("messageId", "correlationId")} == {256}


def test_destinations_after_the_first_fifty_are_counted_as_others() -> None:
    """Other programs can put any destination name in the outbox. To limit cardinality, metrics keep the first 50."""
    listener = Listener()
    listener.telemetry.hook(sent())
    for number in range(200):
        listener.telemetry.hook(replace(refused(), destination=f"made-up-{number}"))
    listener.telemetry.hook(refused())
    counts = {point.attributes["destination"]: point.sum for point in listener.metrics()["idempotency.outbox.parked"]}
    assert (len(counts), counts["order-events"], counts["others"]) == (51, 1, 151)


@given(st.text(st.characters(codec=None), max_size=3000))
def test_any_text_becomes_valid_utf8_within_the_length_limit(text: str) -> None:
    """Short text is kept whole. Long text keeps its beginning and ends with an ellipsis."""
    for result, longest in ((bounded_id(text), 256), (bounded_text(text), 1024)):
        assert result is not None
        assert len(result) <= longest
        whole = text.encode(errors="backslashreplace").decode()
        assert result == whole or (result.endswith("…") and whole.startswith(result[:-1]) and len(whole) > longest)
    assert bounded_id(None) is None
