"""What a marker says, and how it relates to a delivery."""

import json
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest

from shared.idempotency import (
    DeduplicationKey,
    Document,
    Fingerprint,
    IdentityMismatch,
    Marker,
    TransientFailure,
    Uncertain,
)
from shared.idempotency.markers.claims import Claim, EffectRecord
from shared.idempotency.markers.marker import Standing, standing
from shared.idempotency.markers.placement import marker_in

NOON = datetime(2026, 1, 31, 12, tzinfo=UTC)
KEY = DeduplicationKey.of("place_order", "orders", "1001/placed")
PRINT = Fingerprint.of(b'{"orderId":"1001"}')
BEGUN = EffectRecord(begun_at=NOON)
MARKER = Marker(
    key=KEY.digest,
    consumer="place_order",
    source="orders",
    message_id="1001/placed",
    fingerprint=PRINT,
    attempt_id="a1",
    delivery_attempt=1,
    processed_at=NOON,
    result={"orderId": "1001"},
)


def seen(marker: Marker | None, attempt_id: str = "a2", fingerprint: Fingerprint | None = PRINT) -> Standing:
    return standing(marker, key=KEY, fingerprint=fingerprint, attempt_id=attempt_id, passed=NOON)


def test_an_absent_marker_is_absent():
    assert seen(None) is Standing.ABSENT


def test_our_own_marker_is_never_a_duplicate():
    """A marker with this attempt's id means that our own commit went through."""
    assert seen(MARKER, attempt_id="a1") is Standing.OURS


def test_the_same_content_is_a_duplicate_and_other_content_a_mismatch():
    assert seen(MARKER) is Standing.SAME
    assert seen(MARKER, fingerprint=Fingerprint.of(b"{}")) is Standing.OTHER


def test_a_print_of_another_version_is_not_the_same():
    """Prints of two versions of the canonical form are never taken for equal."""
    newer = replace(PRINT, version=PRINT.version + 1)
    assert seen(MARKER, fingerprint=newer) is Standing.OTHER


def test_a_marker_of_another_key_is_foreign():
    """A document written by another message proves nothing about this one."""
    assert seen(replace(MARKER, key="0" * 40)) is Standing.FOREIGN


def test_done_with_content_that_cannot_be_compared_is_held():
    """Neither a duplicate nor a mismatch: another version of the app, being rolled out or back, knows better."""
    assert seen(MARKER, fingerprint=None) is Standing.INCOMPARABLE


def claimed(**changes: Any) -> Marker:
    """A claim that ends a second after noon."""
    claim = Claim(**{"until": NOON + timedelta(seconds=1)} | changes)
    return replace(MARKER, result=None, claim=claim, effects={"a": BEGUN, "b": replace(BEGUN, done=True, result=[1])})


@pytest.mark.parametrize(
    ("claim", "expected"),
    [
        ({}, Standing.AT_WORK),
        ({"until": NOON}, Standing.LEFT),
        ({"released": True}, Standing.LEFT),
        ({"refusal": Uncertain("who knows")}, Standing.REFUSED),
    ],
)
def test_a_claim_is_waited_for_taken_over_or_at_its_end(claim: dict[str, Any], expected: Standing) -> None:
    """Nobody waits beyond its end, and one that has ended in a refusal is everybody's."""
    assert seen(claimed(**claim)) is expected


def test_a_claim_of_ours_goes_on_and_one_for_other_content_is_a_mismatch() -> None:
    """A claim is judged as every marker is."""
    assert seen(claimed(), attempt_id="a1") is Standing.LEFT
    assert seen(claimed(refusal=Uncertain("who knows")), attempt_id="a1") is Standing.REFUSED
    assert seen(claimed(), fingerprint=Fingerprint.of(b"{}")) is Standing.OTHER


@pytest.mark.parametrize("refusal", [None, Uncertain("who knows")])
def test_a_claim_survives_being_stored(refusal: Uncertain | None) -> None:
    """What its effects have answered, too; an app that knows no claims finds no end in it."""
    stored = claimed(refusal=refusal).to_json()
    read = Marker.from_json(json.loads(json.dumps(stored)))
    assert read.to_json() == stored
    assert read.effects == claimed().effects
    assert not {"processedAt", "result"} & stored.keys()


def document(**changes: object) -> Document:
    return Document("marker-1", {"id": "marker-1", "marker": MARKER.to_json() | changes}, "etag")


def test_a_marker_of_a_newer_version_is_read_as_far_as_it_is_known():
    """What it has beside it is passed over; a duplicate of it is a duplicate."""
    assert marker_in(document(schema=4, claimed={"owner": "x"})) == MARKER


@pytest.mark.parametrize("changes", [{"fingerprint": "cbor.v9:1"}, {"result": None, "processedAt": {"new": "form"}}])
def test_a_marker_that_only_a_newer_version_can_read_is_held(changes: dict[str, object]):
    """It proves that the message is done: never new, never somebody else's."""
    with pytest.raises(TransientFailure, match="newer version"):
        marker_in(document(schema=4, **changes))
    with pytest.raises(IdentityMismatch):
        marker_in(document(**changes))


def test_a_marker_without_a_version_is_of_the_first():
    """Markers written before they reason their version are read."""
    stored = MARKER.to_json()
    del stored["schema"]
    assert Marker.from_json(stored) == MARKER


def test_a_marker_survives_being_stored():
    """All that is written is read back, content print and result included."""
    assert Marker.from_json(MARKER.to_json()) == MARKER
