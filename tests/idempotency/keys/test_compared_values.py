"""Equal values are converted to the same bytes, and different values to different bytes."""

from dataclasses import dataclass
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from enum import Enum
from ipaddress import ip_address, ip_interface, ip_network
from pathlib import Path
from typing import Any
from uuid import UUID

import pytest
from pydantic import BaseModel, HttpUrl, SecretStr, field_serializer

from shared.idempotency.keys.compared_values import canonical_json


class Colour(Enum):
    RED = "red"
    BLUE = "blue"


@dataclass(frozen=True)
class Box:
    content: object


class Model(BaseModel):
    content: Any


PAIRS = [
    (HttpUrl("https://example.com/a"), HttpUrl("https://example.com/b")),
    (timedelta(days=1), timedelta(days=1, microseconds=1)),
    ({"a", "b"}, {"a", "c"}),
    (Path("a/b"), Path("a/c")),
    (ip_address("192.0.2.1"), ip_address("192.0.2.2")),
    (ip_network("2001:db8::/32"), ip_network("2001:db8::/48")),
    (ip_interface("192.0.2.1/24"), ip_interface("192.0.2.1/25")),
    (date(2030, 1, 1), date(2030, 1, 2)),
    (datetime(2030, 1, 1, tzinfo=UTC), datetime(2030, 1, 1, 1, tzinfo=UTC)),
    (Decimal("1.10"), Decimal("1.11")),
    (UUID(int=1), UUID(int=2)),
    (Colour.RED, Colour.BLUE),
    (b"one", b"two"),
    (SecretStr("one"), SecretStr("two")),
]


@pytest.mark.parametrize("holder", [Box, Model, dict])
@pytest.mark.parametrize(("one", "other"), PAIRS, ids=[type(one).__name__ for one, _ in PAIRS])
def test_values_that_differ_in_one_field_are_told_apart(holder: Any, one: object, other: object) -> None:
    assert canonical_json(holder(content=one)) != canonical_json(holder(content=other))


@pytest.mark.parametrize("holder", [Box, Model, dict])
def test_a_set_is_sorted(holder: Any) -> None:
    assert canonical_json(holder(content={8, 1, 0})) == b'{"content": [0, 1, 8]}'


def test_an_unknown_type_is_named_without_its_value() -> None:
    with pytest.raises(TypeError) as raised:
        canonical_json([Box(4111j)])

    # `match=` would also see the notes that `json` adds from Python 3.14 on.
    assert str(raised.value) == "A value of type complex has no JSON form"


def test_a_whole_number_is_the_same_if_a_model_writes_it_as_a_float() -> None:
    class Price(BaseModel):
        cents: int

        @field_serializer("cents")
        def as_float(self, cents: int) -> float:
            return float(cents)

    assert canonical_json(Price(cents=5)) == b'{"cents": 5}'


def test_the_error_of_a_model_is_not_quoted() -> None:
    class Card(BaseModel):
        number: str

        @field_serializer("number")
        def fail(self, number: str) -> str:
            raise ValueError(number)

    with pytest.raises(TypeError, match=r"^Converting a value of type Card raised PydanticSerializationError$"):
        canonical_json(Card(number="4111"))


def test_a_value_that_contains_itself_is_refused() -> None:
    circle: list[object] = []
    circle.append(circle)

    with pytest.raises(TypeError, match="of type list"):
        canonical_json(circle)


@pytest.mark.parametrize("holder", [Box, Model])
def test_null_fields_can_be_left_out_at_any_depth(holder: Any) -> None:
    value = {"items": [holder(content=holder(content=None))]}

    assert canonical_json(value, without_null_fields=True) == b'{"items": [{"content": {}}]}'


@pytest.mark.parametrize("holder", [Box, Model])
def test_a_null_in_a_dict_or_list_is_content(holder: Any) -> None:
    value = holder(content={"limit": None, "slots": [None]})

    assert canonical_json(value, without_null_fields=True) == b'{"content": {"limit": null, "slots": [null]}}'
