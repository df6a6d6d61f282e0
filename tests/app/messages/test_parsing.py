"""Tests that a body is parsed as the handler's annotated type, and that parse errors never quote the body."""

import json
from dataclasses import dataclass
from datetime import date
from decimal import Decimal
from typing import Annotated, Any, Literal, NamedTuple
from uuid import UUID

import pytest
from hypothesis import given
from hypothesis import strategies as st
from pydantic import (
    AfterValidator,
    AliasChoices,
    AliasPath,
    BaseModel,
    BeforeValidator,
    Field,
    RootModel,
    StrictInt,
    model_validator,
)

from shared import Malformed
from shared.app.messages.parsing import body_parser, encode_body
from shared.idempotency.keys.fingerprint import Fingerprint


class Lax(BaseModel):
    amount: Decimal
    day: date
    ratio: float
    other: Any


class Strict(Lax, strict=True):
    pass


@dataclass
class Plain:
    amount: Decimal
    day: date
    ratio: float
    other: Any


@pytest.mark.parametrize("model", [Lax, Strict, Plain])
def test_a_decimal_keeps_every_digit_and_other_numbers_stay_numbers(model):
    body = b'{"amount":%s,"day":"2026-01-31","ratio":0.5,"other":1.5}'
    message = body_parser(model)(b"\xef\xbb\xbf" + body % b"12345678901234567890.123456789")
    assert message.amount == Decimal("12345678901234567890.123456789")
    assert encode_body(message) == (body % b'"12345678901234567890.123456789"', "application/json")


@pytest.mark.parametrize("model", [Lax, Strict, Plain])
def test_a_float_with_17_digits_stays_a_float_and_a_decimal_keeps_its_zeros(model):
    body = b'{"amount":1.10,"day":"2026-01-31","ratio":22.031614503139451,"other":{"t":[22.031614503139451]}}'
    message = body_parser(model)(body)
    assert (str(message.amount), message.ratio, message.other) == ("1.10", 22.03161450313945, {"t": [message.ratio]})


class Price(BaseModel, strict=True):
    kind: Literal["price"]
    value: Decimal


class Reading(BaseModel, strict=True):
    kind: Literal["reading"]
    value: float


class Range(NamedTuple):
    low: Decimal
    high: float


class Amounts(RootModel[dict[str, Decimal | None]]):
    pass


class Tree(BaseModel, extra="allow"):
    count: StrictInt = 0
    items: list[Price | Reading] = []
    pair: tuple[float, Decimal] | None = None
    range: Range | None = None
    amounts: Amounts | None = None
    net: Decimal = Field(Decimal(0), validation_alias=AliasPath("totals", 1))
    tax: Decimal = Field(Decimal(0), alias="Tax")
    either: float | Decimal = 0.0
    children: list["Tree"] = []


@pytest.mark.parametrize(
    ("body", "expected"),
    [
        ('{"items":[{"kind":"price","value":D},{"kind":"reading","value":F}]}', None),
        ('{"pair":[F,D],"range":[D,F]}', None),
        ('{"amounts":{"a":D,"b":null}}', None),
        ('{"children":[{"children":[{"Tax":D,"unknown":F}]}]}', None),
        ('{"totals":[0,D]}', '{"net":D}'),
        ('{"either":0.5}', None),
    ],
)
def test_a_model_with_a_strict_field_reads_each_number_as_its_own_field_declares(body, expected):
    message = body_parser(Tree)(body.replace("D", "1.10").replace("F", "22.031614503139451").encode())
    expected = (expected or body).replace("D", '"1.10"').replace("F", "22.03161450313945")
    written = message.model_dump(mode="json", by_alias=True, exclude_unset=True)
    assert {name: value for name, value in written.items() if name != "totals"} == json.loads(expected)


class Converted(BaseModel):
    count: StrictInt
    euros: Annotated[Decimal, BeforeValidator(lambda cents: cents / 100)]
    exact: Decimal
    whole: int

    @model_validator(mode="before")
    @classmethod
    def unwrap(cls, data):
        return data["data"]


def test_a_validator_still_receives_numbers_unless_a_float_would_round_them():
    body = b'{"data":{"count":1,"euros":150.0,"exact":0.12345678901234567891,"whole":12345678901234567891.0}}'
    message = body_parser(Converted)(body)
    assert (message.euros, str(message.exact), message.whole) == (1.5, "0.12345678901234567891", 12345678901234567891)


def test_json_is_published_as_utf_8():
    assert encode_body({"имя": "д😀"}) == ('{"имя":"д😀"}'.encode(), "application/json")


@given(st.text(st.characters() | st.sampled_from('д\\"\ud83d\ude00')))
def test_a_message_has_the_fingerprint_that_it_had_with_escapes(text):
    escaped = json.dumps({text: text}, separators=(",", ":")).encode()
    body, _ = encode_body({text: text})
    assert (json.loads(body.decode()), Fingerprint.of(body)) == (json.loads(escaped), Fingerprint.of(escaped))


@pytest.mark.parametrize(("kind", "parsed"), [(dict, {"é": 1.5}), (str, '{"é":1.5}'), (bytes, '{"é":1.5}'.encode())])
def test_dict_str_and_bytes_bodies_are_parsed_without_a_model(kind, parsed):
    assert body_parser(kind)('{"é":1.5}'.encode()) == parsed


@pytest.mark.parametrize(
    ("body", "error"),
    [
        (b"{\r\n// secret\r\n}", "Invalid JSON at line 2, column 1: Expecting property name"),
        (b'{"secret": NaN}', "NaN and Infinity are not JSON numbers"),
        (b'{"secret": {"a": 1},\n "secret": 2}', "two fields with the same name"),
        (b'{"secret": 1e999}', "a number is out of range"),
        (b'{"secret": 1', "line 1, column 13: Expecting ','"),
        (b'{"secret": "cut', "line 1, column 12: Unterminated string."),
        (b'{"secret": "a\nb"}', "line 1, column 14: Invalid control character."),
        (b"{}\n{}", "line 2, column 1: Extra data"),
        (b"", "To accept messages without a body"),
        (b'\0\0\0\0\x07{"secret": 1}', "decode it with parse="),
        ("{}".encode("utf-32-be"), "line 1, column 1: Expecting value"),
        (b'{"a":\n"caf\xe9"}', "Invalid UTF-8 at byte 10"),
        ("{}".encode("utf-16"), "Invalid UTF-8 at byte 0"),
    ],
)
def test_invalid_json_is_reported_with_its_cause_and_without_its_content(body, error):
    with pytest.raises(Malformed) as raised:
        body_parser(dict)(body)
    assert error in raised.value.description
    assert "secret" not in raised.value.description


@given(
    st.lists(st.sampled_from([*'{}[],:"\\', '"a"', '{"a":', "NaN", "1e999", "1e-99999999999999999999", "1.5", "\0"]))
)
def test_junk_is_always_malformed(tokens):
    with pytest.raises(Malformed):
        body_parser(Strict)("".join(tokens).encode())


class Card(BaseModel):
    kind: Literal["card"]


class Private(BaseModel, extra="forbid"):
    id: UUID = Field(alias="Id")
    counts: dict[str, int]
    checked: Annotated[str, AfterValidator(lambda text: int(text))]
    method: Card = Field(discriminator="kind")


def test_validation_errors_name_fields_but_no_content():
    with pytest.raises(Malformed) as raised:
        body_parser(Private)(b'{"Id":"Z","counts":{"Z":"Z"},"checked":"Z","method":{"kind":"Z"},"Z":1}')
    description = raised.value.description
    assert {each.split(":")[0] for each in description.split("; ")} == {"Id", "counts.*", "checked", "method", "body"}
    assert "Z" not in description


@pytest.mark.parametrize(
    ("alias", "body", "path"),
    [
        (AliasChoices("fees", "Fees"), b'{"Fees": {"Ada": "x"}}', "Fees.*"),
        (AliasPath("Lines", 0, "Fees"), b'{"Lines": [{"Fees": {"Ada": "x"}}]}', "Lines.0.Fees.*"),
        (AliasChoices("fees", AliasPath("Line", "Fees")), b'{"Line": {"Fees": {"Ada": "x"}}}', "Line.Fees.*"),
    ],
)
def test_an_error_names_an_alias_and_hides_the_keys_of_a_dict(alias, body, path):
    class Invoice(BaseModel):
        fees: dict[str, int] = Field(validation_alias=alias)

    with pytest.raises(Malformed) as raised:
        body_parser(Invoice)(body)
    assert str(raised.value).startswith(f"{path}: ")
