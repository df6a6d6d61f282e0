"""Dates in texts, and the members of a body among a trigger's metadata."""

import pytest

from local.host.body_members import with_body_members
from local.host.newtonsoft import as_text, has_date_out_of_range, read_date, rewritten
from local.host.wire import TypedData

from .conftest import Stage


@pytest.mark.parametrize(
    ("text", "becomes"),
    [
        ("2023-01-01T12:00:00Z", "2023-01-01T12:00:00Z"),
        ("2023-01-01T12:00:00.000Z", "2023-01-01T12:00:00Z"),
        ("2023-01-01T12:00:00.1230000Z", "2023-01-01T12:00:00.123Z"),
        ("2023-01-01T12:00:00.000+00:00", "2023-01-01T12:00:00+00:00"),
        ("2023-01-01T00:30:00+01:00", "2022-12-31T23:30:00+00:00"),
        ("2023-01-01T12:00:00-0530", "2023-01-01T17:30:00+00:00"),
        ("2023-01-01T12:00:00+01", "2023-01-01T11:00:00+00:00"),
        ("2023-01-01T12:00:00", "2023-01-01T12:00:00"),
        ("2023-01-01T12:00:00.50", "2023-01-01T12:00:00.5"),
        ("2023-01-01T24:00:00Z", "2023-01-02T00:00:00Z"),
        ("2023-01-01T12:00:00.123456789", "2023-01-01T12:00:00.1234567"),  # the last two pass for a zone's minutes
        ("/Date(1672574400500)/", "2023-01-01T12:00:00.5Z"),
        ("/Date(1672574400000+0100)/", "2023-01-01T12:00:00+00:00"),
    ],
)
def test_texts_that_look_like_dates_are_rewritten(text: str, becomes: str) -> None:
    """Zeros go, offsets are applied, wherever in a document the text stands."""
    assert rewritten({"a": [{"b": text}]}) == {"a": [{"b": becomes}]}


@pytest.mark.parametrize(
    "text",
    [
        *("2023-01-01", "2023-01-01 12:00:00", "2023-01-01t12:00:00Z", "2023-01-01T12:00", "2023-13-01T12:00:00Z"),
        *("2023-02-29T12:00:00Z", "2023-01-01T12:00:60Z", "2023-01-01T12:00:00.Z", "2023-01-01T12:00:00.123456789Z"),
        *(
            "2023-01-01T24:00:01Z",
            "at 2023-01-01T12:00:00Z",
            "/Date(x)/",
            "/",
            "",
            "0000-01-01T00:00:00Z",
            "12345678901T",
        ),
        *("0001-01-01T00:00:00+01:00", "/Date(999999999999999999)/"),
    ],
)
def test_other_texts_stay_as_they_are(text: str) -> None:
    """Byte for byte."""
    assert read_date(text) is None
    assert rewritten(text) == text


@pytest.mark.parametrize(
    ("text", "throws"),
    [
        ("/Date(253402300800000)/", True),
        ("/Date(-62135769600000)/", True),
        ("9999-12-31T24:00:00Z", True),
        ("/Date(253402300799999)/", False),
        ("/Date(-62135596800000)/", False),
        ("9999-12-31T23:59:59Z", False),
        ("9999-12-31T24:00:01Z", False),
        ("0001-01-01T00:00:00+01:00", False),
        ("until /Date(253402300800000)/", False),
        pytest.param(f"/Date({'9' * 5000})/", False, id="too long for a number"),
    ],
)
def test_a_date_outside_the_years_1_to_9999_is_found_anywhere_in_a_document(text: str, throws: bool) -> None:
    assert has_date_out_of_range({"count": 1, "terms": [None, {"validTo": text}]}) is throws


@pytest.mark.parametrize(
    ("value", "text"),
    [
        *((True, "True"), (7, "7"), (2**70, str(2**70)), (1.5, "1.5"), (100.0, "100"), (-0.25, "-0.25"), (0.0, "0")),
        *((1e15, "1E+15"), (-1.25e20, "-1.25E+20"), (123456789012345.0, "123456789012345"), (0.0001, "0.0001")),
        *((0.00001, "1E-05"), ("2026-01-31T12:00:00.5Z", "01/31/2026 12:00:00"), ("a", "a")),
    ],
)
def test_values_become_text_as_in_dotnet(value: str | float, text: str) -> None:
    """In the invariant culture."""
    assert as_text(value) == text


def test_members_of_a_body_win_over_metadata() -> None:
    """Whatever the case of their names; objects stay JSON; arrays and nulls are left out."""
    metadata = {"MessageId": TypedData(string="1"), "LockToken": TypedData(string="2")}
    body = (
        '  {"messageid": "x", "a": {"b": "2023-01-01T12:00:00.0Z"}, "c": [1], "d": null, "e": false, "LockToken": []} '
    )
    assert with_body_members(TypedData(string=body), metadata) == {
        "MessageId": TypedData(string="x"),
        "LockToken": TypedData(string="2"),
        "a": TypedData(json='{"b":"2023-01-01T12:00:00Z"}'),
        "e": TypedData(string="False"),
    }


@pytest.mark.parametrize("body", ['[{"MessageId": "x"}]', '{"MessageId": "x"', '{"MessageId": }', "", '"MessageId"'])
def test_other_bodies_have_no_members(body: str) -> None:
    """Arrays, and what is no JSON."""
    metadata = {"MessageId": TypedData(string="1")}
    assert with_body_members(TypedData(string=body), metadata) == metadata
    assert with_body_members(TypedData(binary=b'{"MessageId": "x"}'), metadata) == metadata


@pytest.mark.asyncio(loop_scope="module")
async def test_a_text_body_can_replace_the_id_of_its_message(stage: Stage) -> None:
    """As in production, unless the function asks for bytes."""
    for queue in ("auto", "binary"):
        await stage.send(queue, '{"messageId": "of the body", "colour": "red"}', message_id=f"sent to {queue}")
    seen = await stage.sees(2)
    assert {each["message_id"]: "colour" in each["metadata"] for each in seen} == {
        "of the body": True,
        "sent to binary": False,
    }
