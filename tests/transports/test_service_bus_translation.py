"""Tests how Service Bus messages become `Delivery` objects, how outcomes are settled, and how long retries may take."""

import json
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pytest

from shared.idempotency import Duplicate, Processed, Reason, Rejected, Stale
from shared.transports.service_bus import LOCK_RENEWAL, RETRY_BUDGET, DeadLetter, deliveries, settlement_of
from tests.support import examples

HOST_JSON = Path(__file__).parents[2] / "host.json"


@pytest.mark.parametrize("done", [Processed(None), Duplicate(None, datetime(2026, 1, 1, tzinfo=UTC)), Stale("late")])
def test_processed_duplicate_and_stale_messages_are_completed(done: Any) -> None:
    """`settlement_of` returns None to complete a message."""
    assert settlement_of([done]) is None
    assert settlement_of([done, done]) is None


@pytest.mark.parametrize("reason", list(Reason))
def test_every_reason_is_dead_lettered_under_its_name(reason: Reason) -> None:
    """Alerts match on the dead-letter reason, so its text must not change."""
    assert settlement_of([Rejected(reason, "why")]) == DeadLetter(str(reason.value), "why")


def test_a_description_is_truncated_to_the_service_bus_limit() -> None:
    """With a description over the limit, dead-lettering would fail on every delivery."""
    settled = settlement_of([Rejected(Reason.MALFORMED, "é" * 5000)])
    assert settled is not None
    assert len(settled.description) == 2048
    assert len(settled.description.encode("utf-16-le")) // 2 <= 4096


def test_a_lone_surrogate_in_a_description_is_escaped() -> None:
    """The description can quote a field name from the message. Invalid Unicode in it must not fail dead-lettering."""
    settled = settlement_of([Rejected(Reason.MALFORMED, "lines.\ud800: Extra inputs are not permitted")])
    assert settled is not None
    assert settled.description == r"lines.\ud800: Extra inputs are not permitted"


def test_a_message_becomes_a_delivery_byte_for_byte() -> None:
    for body in (b"\x1f\x8b\x08\x00\xff\xfe", b"", b"null"):
        message = examples.service_bus_message(
            body, session_id="s", correlation_id="c", partition_key="p", application_properties={"tenant": "t"}
        )
        [delivery] = deliveries(message, "orders", 100_000)
        assert delivery.body == body
        assert (delivery.source, delivery.message_id) == ("orders", "1001/placed")
        assert (delivery.session_id, delivery.correlation_id, delivery.partition_key) == ("s", "c", "p")
        assert delivery.properties == {"tenant": "t"}


def test_attempts_are_counted_from_one() -> None:
    """A missing delivery count is treated as the first delivery."""
    counts = {None: 1, 1: 1, 2: 2}
    for count, attempt in counts.items():
        [delivery] = deliveries(examples.service_bus_message(delivery_count=count), "orders", 100_000)  # type: ignore[arg-type]
        assert delivery.attempt == attempt


def test_a_time_without_a_zone_is_utc() -> None:
    """The host sends UTC times without a time zone."""
    moment = datetime(2026, 1, 31, 12, tzinfo=UTC)
    message = examples.service_bus_message(enqueued_time_utc=moment.replace(tzinfo=None))
    [delivery] = deliveries(message, "orders", 100_000)
    assert delivery.enqueued_at == moment


def test_the_retry_budget_is_shorter_than_the_lock_renewal_in_host_json() -> None:
    """Retries must end before the host stops renewing the lock, or another worker would receive the message."""
    written = json.loads(HOST_JSON.read_text())["extensions"]["serviceBus"]["maxAutoLockRenewalDuration"]
    hours, minutes, seconds = map(int, written.split(":"))
    assert timedelta(hours=hours, minutes=minutes, seconds=seconds).total_seconds() == LOCK_RENEWAL
    assert RETRY_BUDGET < LOCK_RENEWAL
