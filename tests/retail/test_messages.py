"""Tests message parsing with arbitrary numbers and field names, and that errors never quote the message."""

import codecs
import json
from decimal import Decimal
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from shared.idempotency import Malformed
from shared.retail.messages import Exact, Message
from shared.retail.orders import PlaceOrder
from shared.retail.stock import StockMovement
from tests.support import examples
from tests.support.event_batches import movement_body, movement_members

digits = st.text("0123456789", min_size=1, max_size=40)
exponents = st.integers(-(10**30), 10**30) | st.integers(-50, 50)


@st.composite
def numbers(draw: st.DrawFn) -> str:
    """Generate a JSON number of any size (RFC 8259, section 6)."""
    whole = draw(digits).lstrip("0") or "0"
    fraction = draw(st.just("") | digits.map(".".__add__))
    exponent = draw(
        st.just("")
        | exponents.map(lambda power: f"{draw(st.sampled_from(['e', 'E', 'e+']))}{power}".replace("+-", "-"))
    )
    return draw(st.sampled_from(["", "-"])) + whole + fraction + exponent


class Unbounded(Message):
    """A model that sets no bounds on its number."""

    amount: Exact


def with_field(member: str, literal: str, body: bytes) -> bytes:
    """Return the body with one field set to a raw JSON literal."""
    return json.dumps(json.loads(body) | {member: "@@"}).replace('"@@"', literal).encode()


@given(numbers(), st.sampled_from(["movementId", "sku", "warehouse", "quantity", "occurredAt", "unknown"]))
def test_movement_with_any_number_in_any_field_is_parsed_or_malformed(number: str, member: str) -> None:
    """Parsing may raise only `Malformed`. Any other exception would cause retries that can never succeed."""
    try:
        movement = StockMovement.read(with_field(member, number, movement_body()))
    except Malformed:
        return
    assert member == "quantity"
    assert len(format(movement.quantity, "f")) <= 17


@given(numbers(), st.sampled_from(["orderId", "currency", "lines", "placedAt", "unknown"]))
def test_order_with_a_number_in_a_non_numeric_field_is_malformed(number: str, member: str) -> None:
    with pytest.raises(Malformed):
        PlaceOrder.read(with_field(member, number, examples.place_order_body()))


@given(numbers())
def test_number_size_is_limited_even_in_an_unbounded_field(number: str) -> None:
    """Written out in full, `1e999999` has a million digits. Formatting such numbers could exhaust the memory."""
    try:
        amount = Unbounded.read(f'{{"amount": {number}}}'.encode()).amount
    except Malformed:
        return
    assert len(format(amount, "f")) <= 32
    assert amount == Decimal(number)


@pytest.mark.parametrize("number", ["1e1000000000000000000", "-1E+99999999999999999999", "1e-1000000000000000000"])
def test_exponent_too_large_for_decimal_is_malformed(number: str) -> None:
    """`Decimal` raises an `ArithmeticError` for these numbers, not a `ValueError`."""
    with pytest.raises(Malformed):
        StockMovement.read(with_field("quantity", number, movement_body()))


@pytest.mark.parametrize("number", ["1e999999", "1e28", "1e-29", "12345678901234567890123456789"])
def test_number_with_too_many_digits_is_malformed_in_an_unbounded_field(number: str) -> None:
    with pytest.raises(Malformed, match="at most 28 digits"):
        Unbounded.read(f'{{"amount": {number}}}'.encode())


def test_a_byte_order_mark_is_ignored() -> None:
    """Only one byte order mark is allowed, and only at the start of the body (RFC 8259, section 8.1)."""
    mark = codecs.BOM_UTF8
    assert StockMovement.read(mark + movement_body()) == StockMovement.read(movement_body())
    for body in (mark, mark * 2 + movement_body(), movement_body() + mark):
        with pytest.raises(Malformed):
            StockMovement.read(body)


@given(st.text("0123456789/é☃\x00\ud800", min_size=8))
def test_error_does_not_quote_unknown_field_names(name: str) -> None:
    """A field name could be a card number, so an error contains only the names that the model declares."""
    for body in (
        movement_members() | {name: 1},
        {name: {"deeper": 1}},
        examples.place_order_members(lines=[{"sku": "a", "quantity": 1, "unitPrice": "1", name: "x"}]),
    ):
        for message in (StockMovement, PlaceOrder):
            with pytest.raises(Malformed) as refusal:
                message.read(json.dumps(body).encode())
            assert name not in refusal.value.description


class Priced(Message):
    """A model with a dictionary, whose keys the sender chooses."""

    prices: dict[str, int]


def test_error_does_not_quote_dictionary_keys() -> None:
    with pytest.raises(Malformed) as refusal:
        Priced.read(b'{"prices": {"4111111111111111": "x"}}')
    assert refusal.value.description.startswith("prices.*: ")


@pytest.mark.parametrize(
    "members", [{"x" * 200_000: 1}, {f"{n}" * 1000: 1 for n in range(90)}, {"lines": [{"y" * 9000: 1}] * 90}]
)
def test_error_description_is_short_for_any_input(members: dict[str, Any]) -> None:
    """The error text must be short, because it is written to the logs and to the dead-lettered message."""
    with pytest.raises(Malformed) as refusal:
        PlaceOrder.read(json.dumps(examples.place_order_members() | members).encode())
    assert len(refusal.value.description) < 1024
