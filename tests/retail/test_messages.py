"""Reading any JSON at all: every number, every name, and nothing of it told."""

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
from tests import examples
from tests.event_batches import movement_body, movement_members

digits = st.text("0123456789", min_size=1, max_size=40)
exponents = st.integers(-(10**30), 10**30) | st.integers(-50, 50)


@st.composite
def numbers(draw: st.DrawFn) -> str:
    """A number as JSON may write it (RFC 8259, section 6), whatever its size."""
    whole = draw(digits).lstrip("0") or "0"
    fraction = draw(st.just("") | digits.map(".".__add__))
    exponent = draw(
        st.just("")
        | exponents.map(lambda power: f"{draw(st.sampled_from(['e', 'E', 'e+']))}{power}".replace("+-", "-"))
    )
    return draw(st.sampled_from(["", "-"])) + whole + fraction + exponent


class Unbounded(Message):
    """A schema that forgets to bound its number."""

    amount: Exact


def in_place_of(member: str, literal: str, body: bytes) -> bytes:
    """The body with a JSON text as the value of one member."""
    return json.dumps(json.loads(body) | {member: "@@"}).replace('"@@"', literal).encode()


@given(numbers(), st.sampled_from(["movementId", "sku", "warehouse", "quantity", "occurredAt", "unknown"]))
def test_a_movement_with_any_number_anywhere_is_read_or_malformed(number: str, member: str) -> None:
    """No number makes reading end in another way, which would be tried for ever."""
    try:
        movement = StockMovement.read(in_place_of(member, number, movement_body()))
    except Malformed:
        return
    assert member == "quantity"
    assert len(format(movement.quantity, "f")) <= 17


@given(numbers(), st.sampled_from(["orderId", "currency", "lines", "placedAt", "unknown"]))
def test_an_order_with_any_number_anywhere_is_malformed(number: str, member: str) -> None:
    """Nor does one where something else than a number belongs."""
    with pytest.raises(Malformed):
        PlaceOrder.read(in_place_of(member, number, examples.place_order_body()))


@given(numbers())
def test_no_number_is_enormous_even_where_a_schema_forgets_to_bound_it(number: str) -> None:
    """Written out, or added to another, it would fill the memory: `1e999999` is a million digits."""
    try:
        amount = Unbounded.read(f'{{"amount": {number}}}'.encode()).amount
    except Malformed:
        return
    assert len(format(amount, "f")) <= 32
    assert amount == Decimal(number)


@pytest.mark.parametrize("number", ["1e1000000000000000000", "-1E+99999999999999999999", "1e-1000000000000000000"])
def test_an_absurd_exponent_is_malformed(number: str) -> None:
    """Decimal cannot hold it and says so with an arithmetic error, not with a `ValueError`."""
    with pytest.raises(Malformed):
        StockMovement.read(in_place_of("quantity", number, movement_body()))


@pytest.mark.parametrize("number", ["1e999999", "1e28", "1e-29", "12345678901234567890123456789"])
def test_a_number_of_too_many_digits_is_malformed_without_any_bound(number: str) -> None:
    """However few characters it takes."""
    with pytest.raises(Malformed, match="at most 28 digits"):
        Unbounded.read(f'{{"amount": {number}}}'.encode())


def test_a_byte_order_mark_is_ignored() -> None:
    """One, in front; it is no part of the text (RFC 8259, section 8.1)."""
    mark = codecs.BOM_UTF8
    assert StockMovement.read(mark + movement_body()) == StockMovement.read(movement_body())
    for body in (mark, mark * 2 + movement_body(), movement_body() + mark):
        with pytest.raises(Malformed):
            StockMovement.read(body)


@given(st.text("0123456789/é☃\x00\ud800", min_size=8))
def test_no_name_of_the_message_is_told(name: str) -> None:
    """It may be a card number: only names of the schema stand in a description."""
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
    """A schema with a member that has names of its own."""

    prices: dict[str, int]


def test_names_within_an_open_member_are_not_told_either() -> None:
    """The place is the member's; which of its names it is stays in the body."""
    with pytest.raises(Malformed) as refusal:
        Priced.read(b'{"prices": {"4111111111111111": "x"}}')
    assert refusal.value.description.startswith("prices.*: ")


@pytest.mark.parametrize(
    "members", [{"x" * 200_000: 1}, {f"{n}" * 1000: 1 for n in range(90)}, {"lines": [{"y" * 9000: 1}] * 90}]
)
def test_a_description_is_short_whatever_was_sent(members: dict[str, Any]) -> None:
    """It is written into logs and to the broker."""
    with pytest.raises(Malformed) as refusal:
        PlaceOrder.read(json.dumps(examples.place_order_members() | members).encode())
    assert len(refusal.value.description) < 1024
