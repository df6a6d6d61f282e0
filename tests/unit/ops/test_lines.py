"""JSON lines as messages: exact bodies, and a reason for every line that is none."""

import io
import json
from datetime import UTC, datetime

import pytest

from shared.operations.replay.lines import LineReader
from shared.operations.replay.records import Damaged, Record


def read(*lines: str) -> list[Record]:
    return list(LineReader("orders", 2**20)("x.jsonl", io.BytesIO("\n".join(lines).encode())))


def test_a_line_is_a_message_with_its_exact_body() -> None:
    """No number is read and written anew; blank lines are nothing."""
    said = '"messageId": "1001/placed", "enqueuedAt": "2026-01-31T12:00:00Z", "properties": {"n": 1}'
    first, second = read(f'{{{said}, "body": {{"total": 19.990}}}}', "", '{"bodyBase64": "AP8=", "partitionKey": "a"}')
    (order,), (raw,) = first.deliveries, second.deliveries
    assert (order.source, order.message_id, order.body) == ("orders", "1001/placed", b'{"total": 19.990}')
    assert (order.enqueued_at, repr(order.properties["n"])) == (datetime(2026, 1, 31, 12, tzinfo=UTC), "1")
    assert (raw.message_id, raw.body, raw.partition_key) == (None, b"\x00\xff", "a")


def test_a_cloud_event_in_a_line_has_its_own_identity() -> None:
    """As in every other message."""
    event = {"specversion": "1.0", "id": "7", "source": "/shop", "type": "placed", "data": {}}
    ((delivery,),) = [record.deliveries for record in read(json.dumps({"body": event}))]
    assert (delivery.source, delivery.message_id, delivery.subject) == ("/shop", "7", "placed")


@pytest.mark.parametrize(
    ("line", "why"),
    [
        ("secret", "no JSON object"),
        ('[{"body": 1}]', "no JSON object"),
        ('{"body": 1, "body": 2}', "no JSON object"),
        ('{"messageId": "secret"}', "body or a bodyBase64"),
        ('{"body": 1, "bodyBase64": ""}', "body or a bodyBase64"),
        ('{"body": 1, "messageId": 7, "note": "secret"}', "messageId, note"),
    ],
)
def test_a_line_that_is_no_message_says_why(line: str, why: str) -> None:
    """Without its content; the lines behind it are read."""
    wrong, right = read(line, '{"body": 1}')
    assert wrong.unreadable
    assert why in wrong.unreadable.why
    assert "secret" not in wrong.unreadable.why
    assert right.deliveries


def test_a_line_without_an_end_is_damage(monkeypatch: pytest.MonkeyPatch) -> None:
    """It would fill the memory."""
    monkeypatch.setattr("shared.operations.replay.lines._LONGEST_LINE", 10)
    with pytest.raises(Damaged):
        read('{"body": "long"}')
