"""Tests the Table storage row in which a rejected event is saved for an operator (parked).

The row must stay within Table storage's limits, and its keys must be stable and unique.
"""

import base64
import json
from dataclasses import replace
from datetime import UTC, datetime
from typing import Any

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from shared.idempotency import Delivery, Reason
from shared.parking.rows import MAX_BODY_BYTES, MAX_MESSAGE_CHARACTERS, row_of
from shared.transports.parking import ParkedEvent, Position
from tests.support import parked

FORBIDDEN = set("/\\#?%") | {chr(code) for code in (*range(0x20), *range(0x7F, 0xA0))}


any_text = st.text(st.characters(codec=None), max_size=40)
positions = st.builds(
    Position,
    hub=any_text,
    partition=any_text,
    sequence_number=st.integers(0, 2**63 - 1),
    part=st.integers(0, 20_000),
)
deliveries = st.builds(
    Delivery,
    source=any_text,
    message_id=st.none() | any_text,
    body=st.binary(max_size=40),
    partition_key=st.none() | any_text,
    subject=st.none() | any_text,
    properties=st.dictionaries(any_text, st.none() | st.booleans() | st.integers() | any_text, max_size=3),
)
events = st.builds(
    ParkedEvent,
    consumer=any_text,
    position=positions,
    delivery=deliveries,
    reason=st.sampled_from(Reason),
    description=any_text,
)


def keys(event: ParkedEvent) -> tuple[str, str]:
    entity = row_of(event).entity
    return entity["PartitionKey"], entity["RowKey"]


@given(events)
@example(parked.event(consumer="\ud800/\\#?\x00" * 100))
@example(parked.event(description="\U0001f4a9" * 5000))
def test_every_event_fits_a_row(event: ParkedEvent) -> None:
    """Keys must have no forbidden characters, and each property and the entity must be within their size limits."""
    row = row_of(event)
    for key in keys(event):
        assert key
        assert not set(key) & FORBIDDEN
        assert len(key.encode()) <= 1024
    size = 0
    for value in row.entity.values():
        match value:
            case str():
                assert len(value.encode("utf-16-le")) <= 64 * 1024  # also raises for an unpaired surrogate
                size += len(value.encode("utf-16-le"))
            case bytes():
                assert len(value) <= 64 * 1024
                size += len(value)
    assert size < 1024 * 1024
    for name in row.blobs:
        assert name.startswith("/".join(keys(event)))
        assert len(name) <= 1024


@given(events, events)
def test_keys_depend_only_on_the_consumer_and_the_event(one: ParkedEvent, other: ParkedEvent) -> None:
    """The row's keys do not change with the rejection reason or the delivery attempt."""
    again = replace(one, reason=Reason.REFUSED, description="other", delivery=replace(one.delivery, attempt=9))
    assert keys(again) == keys(one)
    if _identity(one) != _identity(other):
        assert keys(one) != keys(other)


def _identity(event: ParkedEvent) -> tuple[object, ...]:
    delivery = event.delivery
    return event.consumer, event.position, delivery.source, delivery.message_id, delivery.body


@pytest.mark.parametrize(
    "change",
    [
        {"consumer": "other"},
        {"hub": "other"},
        {"partition": "0"},
        {"sequence_number": 42},
        {"part": 1},
        {"source": "other"},
        {"message_id": "other"},
        {"message_id": None},
        {"body": b"other"},
    ],
)
def test_changing_any_part_of_an_events_identity_changes_its_keys(change: dict[str, Any]) -> None:
    """Each rejected event needs its own table row.

    This holds even if two events have the same message id, or are CloudEvents from the same Event Hubs event. It also
    holds if they have the same sequence number because the hub was recreated.
    """
    assert keys(parked.event(**change)) != keys(parked.event())


def test_names_that_sanitize_to_the_same_text_get_different_keys() -> None:
    """Characters that Table storage forbids in keys are replaced, which can make two names equal.

    The keys therefore also contain a hash of the original names.
    """
    assert keys(parked.event(consumer="a/b")) != keys(parked.event(consumer="a#b"))


def test_rows_sort_in_stream_order() -> None:
    numbers = [0, 9, 10, 99, 10**18]
    rows = sorted(keys(parked.event(sequence_number=number))[1] for number in numbers)
    assert [int(row.split("-")[0]) for row in rows] == numbers


def test_a_row_has_searchable_columns_for_operators() -> None:
    entity = row_of(parked.event()).entity
    assert entity["PartitionKey"] == "record_movement~stock-movements~2"
    columns = {name: entity[name] for name in ("Consumer", "Reason", "Description", "Hub", "Partition", "Source")}
    assert columns == {
        "Consumer": "record_movement",
        "Reason": "Malformed",
        "Description": "quantity: Input should be a decimal number",
        "Hub": "stock-movements",
        "Partition": "2",
        "Source": "stock-movements",
    }
    assert (entity["SequenceNumber"][0], entity["Part"], entity["MessageId"]) == (41, 0, "m-1")
    assert (entity["BodyBytes"], entity["Body"]) == (2, b"{}")


def test_the_message_keeps_everything_but_the_body() -> None:
    """The JSON in the `Message` column is enough to rebuild the event's metadata, even with unusual strings."""
    message = json.loads(
        row_of(
            parked.event(
                message_id="m-\ud800\x00" * 1000,
                partition_key="sku-1",
                session_id="order-17",
                content_type="application/json",
                subject="moved",
                meaning=("moved", "w1"),
                correlation_id="c-1",
                enqueued_at=datetime(1, 1, 1, tzinfo=UTC),
                properties={"n": 1, "b": b"\xff", "t": "\ud800", "none": None},
            )
        ).entity["Message"]
    )
    assert message == {
        "source": "stock-movements",
        "messageId": "m-\ud800\x00" * 1000,
        "partitionKey": "sku-1",
        "sessionId": "order-17",
        "contentType": "application/json",
        "subject": "moved",
        "meaning": ["moved", "w1"],
        "correlationId": "c-1",
        "positionEnqueuedAt": None,
        "enqueuedAt": "0001-01-01T00:00:00+00:00",
        "properties": {"n": 1, "b": {"base64": base64.b64encode(b"\xff").decode()}, "t": "\ud800", "none": None},
        "systemProperties": {},
        "attributes": {},
        "headers": {},
        "query": {},
    }


def test_non_json_properties_are_stored_as_text() -> None:
    """Saving must succeed even if JSON cannot represent a property. Otherwise the event would be retried forever."""
    properties: Any = {b"ce_id": "1", b"\xff": 1.5, "when": datetime(2026, 1, 1, tzinfo=UTC)}
    message = json.loads(row_of(parked.event(properties=properties)).entity["Message"])
    assert message["properties"] == {"ce_id": "1", "\\xff": 1.5, "when": {"datetime": "2026-01-01 00:00:00+00:00"}}


@pytest.mark.parametrize("size", [0, MAX_BODY_BYTES])
def test_a_body_that_fits_is_in_the_row(size: int) -> None:
    row = row_of(parked.event(body=b"x" * size))
    assert row.entity["Body"] == b"x" * size
    assert row.blobs == {}


def test_a_body_that_does_not_fit_is_stored_in_a_blob_that_the_row_names() -> None:
    body = b"x" * (MAX_BODY_BYTES + 1)
    row = row_of(parked.event(body=body))
    assert "Body" not in row.entity
    assert row.blobs == {row.entity["BodyBlob"]: body}
    assert row.entity["BodyBytes"] == len(body)


def test_a_message_that_does_not_fit_is_a_blob() -> None:
    """An event's application properties can be too large for a table row, so its metadata is then stored in a blob."""
    properties = {"note": "é" * MAX_MESSAGE_CHARACTERS}
    row = row_of(parked.event(properties=properties))
    assert "Message" not in row.entity
    [(name, content)] = row.blobs.items()
    assert name == row.entity["MessageBlob"]
    assert json.loads(content)["properties"] == properties
