"""Tests reading messages to replay from JSON files: bodies stay unchanged, and invalid entries are explained."""

import io
import json
from datetime import UTC, datetime

import pytest

from shared.operations.replay.lines import LineReader
from shared.operations.replay.records import Damaged, Record


def read(*lines: str) -> list[Record]:
    return list(LineReader("orders", 2**20)("x.jsonl", io.BytesIO("\n".join(lines).encode())))


def test_a_line_is_a_message_with_its_exact_body() -> None:
    """Numbers are not reformatted, and blank lines are skipped."""
    metadata = '"messageId": "1001/placed", "enqueuedAt": "2026-01-31T12:00:00Z", "properties": {"n": 1}'
    first, second = read(
        f'{{{metadata}, "body": {{"total": 19.990}}}}', "", '{"bodyBase64": "AP8=", "partitionKey": "a"}'
    )
    (order,), (raw,) = first.deliveries, second.deliveries
    assert (order.source, order.message_id, order.body) == ("orders", "1001/placed", b'{"total": 19.990}')
    assert (order.enqueued_at, repr(order.properties["n"])) == (datetime(2026, 1, 31, 12, tzinfo=UTC), "1")
    assert (raw.message_id, raw.body, raw.partition_key) == (None, b"\x00\xff", "a")


def test_a_cloud_event_in_a_line_has_its_own_identity() -> None:
    event = {"specversion": "1.0", "id": "7", "source": "/shop", "type": "placed", "data": {}}
    ((delivery,),) = [record.deliveries for record in read(json.dumps({"body": event}))]
    assert (delivery.source, delivery.message_id, delivery.subject) == ("/shop", "7", "placed")


@pytest.mark.parametrize(
    ("line", "why"),
    [
        ("secret", "Expected a JSON object"),
        ('{"body": secret}', "Invalid JSON at column 10"),
        ('{"body": 1, "body": 2}', "occurs twice"),
        ('{"body": 1, "Body": 2}', "occurs twice"),
        ('{"messageId": "secret"}', "exactly one of body"),
        ('{"body": 1, "bodyBase64": ""}', "exactly one of body"),
        ('{"body": 1, "messageId": 7}', "Invalid messageId"),
        ('{"body": 1, "note": "secret"}', "Unknown field 'note'"),
        ('{"body": 1, "enqueuedAt": "2026-01-31 12:00"}', "timezone"),
        pytest.param('{"body": ' + "[" * 200_000, "nested too deeply", id="deep"),
        pytest.param('{"body": "' + "x" * 2**22 + '"}', "longer than 4,194,304", id="long"),
    ],
)
def test_an_invalid_line_gets_a_reason_and_later_lines_are_still_read(line: str, why: str) -> None:
    """The error text must not quote the invalid line, which may contain secrets."""
    wrong, right = read(line, '{"body": 1}')
    assert wrong.unreadable
    assert why in wrong.unreadable
    assert "secret" not in wrong.unreadable
    assert right.deliveries


@pytest.mark.parametrize("line", ['[{"body": 2}]', "{"])
def test_only_the_first_line_decides_the_layout(line: str) -> None:
    records = read('{"body": 1}', line, '{"body": 3}')
    assert [bool(record.unreadable) for record in records] == [False, True, False]


MESSAGES = [{"messageId": f"é{number}", "body": "ü\u2028" * 20_000} for number in range(3)]
LAYOUTS = {
    "lines": ("\n\n".join(json.dumps(each, ensure_ascii=False) for each in MESSAGES), [1, 3, 5]),
    "array": (json.dumps(MESSAGES, ensure_ascii=False), [1, 1, 1]),
    "indented array": (json.dumps(MESSAGES, ensure_ascii=False, indent=2), [2, 6, 10]),
}


@pytest.mark.parametrize(("encoding", "newline"), [("utf-8", "\r"), ("utf-8-sig", "\r\n")])
@pytest.mark.parametrize("layout", LAYOUTS)
def test_layouts_and_encodings_give_the_same_messages(layout, encoding, newline):
    text, lines = LAYOUTS[layout]
    records = list(LineReader("orders", 2**20)("x", io.BytesIO(text.replace("\n", newline).encode(encoding))))
    found = [each for record in records for each in record.deliveries]
    assert [{"messageId": each.message_id, "body": json.loads(each.body.decode())} for each in found] == MESSAGES
    assert [record.line for record in records] == lines


@pytest.mark.parametrize("rest", [",\n{oops}\n]", '\n{"body": 2}]', ',\n{"body": ', ",\n", "\n"])
def test_a_broken_array_gives_no_message_and_the_line_of_the_error(rest):
    records = LineReader("orders", 2**20)("x", io.BytesIO(f'[{{"body": 1}}{rest}'.encode()))
    with pytest.raises(Damaged, match="Invalid JSON") as damage:
        next(records)
    assert damage.value.line == 2


def test_an_array_over_the_limit_is_not_parsed():
    with pytest.raises(Damaged, match="larger than 32 MiB"):
        read("[", '{"body": 1}]' + " " * 2**25)


def test_the_end_of_a_very_long_line_is_not_taken_for_a_message():
    too_long, following = read(" " * 2**23 + '{"body": 1}', '{"body": 2}')
    assert "longer than" in too_long.unreadable
    assert (following.line, following.deliveries[0].body) == (2, b"2")


def test_an_indented_object_is_refused_with_the_layouts_that_work():
    with pytest.raises(Damaged, match="one JSON array"):
        read(json.dumps({"body": 1}, indent=2))


@pytest.mark.parametrize("layout", LAYOUTS)
def test_utf_16_gives_no_message(layout):
    text, _ = LAYOUTS[layout]
    records = list(LineReader("orders", 2**20)("x", io.BytesIO(text.encode("utf-16"))))
    assert "UTF-8" in records[0].unreadable
    assert not any(record.deliveries for record in records)


def test_exported_field_names_are_understood():
    [record] = read('{"MessageId": "m", "body_text": "<a/>", "SequenceNumber": 7, "systemProperties": {"device": "d"}}')
    [message] = record.deliveries
    assert (message.message_id, message.body, message.system_properties) == ("m", b"<a/>", {"device": "d"})
