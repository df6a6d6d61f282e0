"""Tests the metrics that each telemetry event produces, using OpenTelemetry's in-memory reader."""

import dataclasses
from datetime import timedelta

import pytest

from shared.idempotency import Busy, Doubtful, Duplicate, Outcome, Processed, Reason, Rejected, SendRefusal, Stale
from tests.support import examples
from tests.support.all_telemetry import emit_everything
from tests.support.listening import (
    KEY,
    NOON,
    OUTBOX_ID,
    Listener,
    Point,
    claim_left,
    effect_done,
    ended,
    line_broken,
    parked,
    refused,
    relay_retrying,
    retrying,
    sent,
    settlement_failed,
    staged,
    store_call,
    waiting,
)


@pytest.fixture
def listener() -> Listener:
    return Listener()


@pytest.mark.parametrize(
    ("outcome", "word"),
    [
        (Processed(None), "processed"),
        (Duplicate(None, NOON), "duplicate"),
        (Stale("later"), "stale"),
        (Busy("claimed"), "busy"),
        (None, "failed"),
    ],
)
def test_a_delivery_counts_under_its_outcome(listener: Listener, outcome: Outcome | None, word: str) -> None:
    listener.telemetry.hook(ended(outcome, None if outcome else KeyError("secret")))
    how = {"consumer": "place_order", "outcome": word}
    assert listener.metrics()["idempotency.deliveries"] == [Point(how, 1, 1)]
    assert listener.metrics()["idempotency.delivery.duration"] == [Point(how, 0.25, 1)]


def test_a_rejection_counts_under_its_reason(listener: Listener) -> None:
    """A reused id and a malformed body need different fixes, so they are counted separately."""
    for reason in (Reason.FINGERPRINT_MISMATCH, Reason.MALFORMED, Reason.MALFORMED):
        listener.telemetry.hook(ended(Rejected(reason, "why")))
    counts = {point.attributes["reason"]: point.sum for point in listener.metrics()["idempotency.deliveries"]}
    assert counts == {"FingerprintMismatch": 1, "Malformed": 2}
    assert {point.attributes["outcome"] for point in listener.metrics()["idempotency.deliveries"]} == {"rejected"}


def test_a_duplicate_records_the_time_since_the_original_was_processed(listener: Listener) -> None:
    """An age of minutes suggests a redelivery. An age of days suggests that a producer sent the message again."""
    listener.clock.advance(90)
    listener.telemetry.hook(ended(Duplicate(None, NOON)))
    listener.telemetry.hook(ended(Processed(None)))
    assert listener.metrics()["idempotency.duplicate.age"] == [Point({"consumer": "place_order"}, 90.0, 1)]


def test_clock_skew_does_not_give_a_duplicate_a_negative_age(listener: Listener) -> None:
    """A negative sample would reduce the histogram's sum."""
    listener.telemetry.hook(ended(Duplicate(None, NOON + timedelta(seconds=3))))
    assert listener.metrics()["idempotency.duplicate.age"] == [Point({"consumer": "place_order"}, 0.0, 1)]


def test_lag_is_recorded_for_failed_deliveries_too(listener: Listener) -> None:
    """A consumer that keeps failing falls behind, and the lag must show that during the failure."""
    listener.clock.advance(3600)
    listener.telemetry.hook(ended(error=KeyError("secret")))
    listener.telemetry.hook(ended(Processed(None), delivery=examples.delivery()))
    assert listener.metrics()["idempotency.event.lag"] == [Point({"consumer": "place_order"}, 3600.0, 1)]


def test_session_rejections_are_counted_by_whether_the_session_is_blocked(listener: Listener) -> None:
    """A rejection may block later messages in its Service Bus session. If it does, an operator must act at once."""
    for stopped in (True, False, True):
        listener.telemetry.hook(line_broken(stopped=stopped))
    counts = {point.attributes["thoseBehind"]: point.sum for point in listener.metrics()["idempotency.lines.broken"]}
    assert counts == {"wait": 2, "goOn": 1}


def test_database_requests_record_duration_and_charge_by_operation_and_container(listener: Listener) -> None:
    for call in (store_call(), store_call(), store_call(status=409), store_call("read", seconds=0.002)):
        listener.telemetry.hook(call)
    metrics = listener.metrics()
    commit, read = ({"operation": name, "container": "orders"} for name in ("commit", "read"))
    assert metrics["idempotency.store.duration"] == [
        Point({**commit, "status": 200}, 0.008, 2),
        Point({**commit, "status": 409}, 0.004, 1),
        Point({**read, "status": 200}, 0.002, 1),
    ]
    assert metrics["idempotency.store.request_charge"] == [
        Point(commit, pytest.approx(69.3), 3),
        Point(read, pytest.approx(23.1), 1),
    ]


def test_retries_failed_settlements_and_parked_events_are_counted_by_cause(listener: Listener) -> None:
    doubtful = dataclasses.replace(retrying(), cause=Doubtful("lost"))
    for event in (retrying(), doubtful, settlement_failed(), parked()):
        listener.telemetry.hook(event)
    metrics = listener.metrics()
    causes = [point.attributes for point in metrics["idempotency.retries"]]
    assert causes == [{"consumer": "place_order", "cause": cause} for cause in ("TransientFailure", "Doubtful")]
    failure = {"source": "orders", "settlement": "complete"}
    assert metrics["idempotency.settlement.failures"] == [Point(failure, 1, 1)]
    assert metrics["idempotency.parked"] == [Point({"consumer": "place_order", "reason": "Malformed"}, 1, 1)]


def test_effect_duration_distinguishes_performed_from_found(listener: Listener) -> None:
    """`found` means that a call was skipped, because the external service confirmed an earlier, unrecorded attempt."""
    for event in (effect_done(), effect_done(), effect_done("found")):
        listener.telemetry.hook(event)
    what = {"consumer": "place_order", "effect": "charge"}
    assert listener.metrics()["idempotency.effect.duration"] == [
        Point({**what, "how": "performed"}, 1.0, 2),
        Point({**what, "how": "found"}, 0.5, 1),
    ]


def test_claim_age_distinguishes_waiting_for_a_redelivery_from_waiting_for_an_operator(listener: Listener) -> None:
    for event in (claim_left(seconds=100.0), claim_left(needs_a_person=True, seconds=300.0)):
        listener.telemetry.hook(event)
    assert listener.metrics()["idempotency.claim.age"] == [
        Point({"consumer": "place_order", "waitsFor": waits_for}, seconds, 1)
        for waits_for, seconds in (("message", 100.0), ("person", 300.0))
    ]


def test_an_outbox_message_counts_as_sent_once_and_repeats_are_counted_separately(listener: Listener) -> None:
    """Counting a message as sent twice would make the outbox backlog look too small.

    The backlog is the number of messages committed (`staged`), minus those sent, minus those given up on (`parked`).
    """
    for event in (staged(), staged(), staged(), sent(), sent(by="sweep"), sent(again=True), refused()):
        listener.telemetry.hook(event)
    metrics = listener.metrics()
    where = {"container": "orders", "destination": "order-events"}
    assert metrics["idempotency.outbox.staged"] == [
        Point({"consumer": "place_order", "destination": "order-events"}, 3, 1)
    ]
    assert metrics["idempotency.outbox.sent"] == [Point({**where, "sentBy": by}, 1, 1) for by in ("feed", "sweep")]
    assert metrics["idempotency.outbox.sent_again"] == [Point(where, 1, 1)]
    assert metrics["idempotency.outbox.parked"] == [Point({**where, "refusal": "TooLarge"}, 1, 1)]
    assert metrics["idempotency.outbox.lag"] == [Point(where, 1.5, 2)]


def test_a_sweep_records_zero_if_no_message_is_overdue(listener: Listener) -> None:
    """The periodic check for overdue outbox messages always records a value, so a gap means that it has stopped."""
    for oldest in (0.0, 400.0):
        listener.telemetry.hook(waiting(oldest))
    assert listener.metrics()["idempotency.outbox.oldest"] == [Point({"container": "orders"}, 400.0, 2)]


def test_relay_retries_are_counted_by_cause(listener: Listener) -> None:
    """Sending outbox messages is retried after a broker outage, a missing role, a bug and a database failure.

    The database failure is reported without a destination.
    """
    refusal = relay_retrying(OSError("no claim"), SendRefusal.NOT_ALLOWED)
    for event in (relay_retrying(), refusal, relay_retrying(KeyError()), relay_retrying(destination=None)):
        listener.telemetry.hook(event)
    there = {"container": "orders", "destination": "order-events"}
    assert [point.attributes for point in listener.metrics()["idempotency.outbox.retries"]] == [
        {**there, "cause": "TransientFailure"},
        {**there, "cause": "SendingRefused"},
        {**there, "cause": "ProgrammingError"},
        {"container": "orders", "cause": "TransientFailure"},
    ]


def test_no_attribute_identifies_a_message_or_a_partition() -> None:
    """Each allowed attribute has few distinct values, so the number of time series stays small."""
    listener, _ = emit_everything()
    points = [point for series in listener.metrics().values() for point in series]

    assert {name for point in points for name in point.attributes} == {
        *("consumer", "outcome", "reason", "operation", "container", "status", "cause", "source", "settlement"),
        *("fault", "destination", "refusal", "sentBy", "effect", "how", "waitsFor", "thoseBehind", "state"),
    }
    values = {str(value) for point in points for value in point.attributes.values()}
    assert values.isdisjoint({"1001/placed", "1001", KEY, "c-9", OUTBOX_ID})
