"""A field that the body spells differently is rejected, instead of getting its default."""

import json
from dataclasses import dataclass
from decimal import Decimal
from enum import Enum
from typing import Annotated, Any, Literal, NotRequired, TypedDict

import pytest
from pydantic import AliasChoices, AliasPath, BaseModel, ConfigDict, Field, RootModel, model_validator

from shared.app.messages.parsing import body_parser
from shared.idempotency import Duplicate, Malformed, Processed
from tests.app.releases import Releases, deliver


class Leg(BaseModel):
    toll_cents: int = 0


@dataclass
class PlainLeg:
    toll_cents: int = 0


class LegDict(TypedDict):
    toll_cents: NotRequired[int]


class StrictLeg(BaseModel):
    model_config = ConfigDict(strict=True, extra="allow")
    toll_cents: Decimal = Decimal(0)


class Route(BaseModel):
    first: Leg | None = None
    legs: list[PlainLeg] = []
    by_day: dict[str, tuple[Leg, ...]] = {}
    last: Leg | None = Field(None, validation_alias=AliasPath("ends", -1))
    detour: "Route | None" = None
    notes: Any = None
    attachments: list[str] = []


class Aliased(BaseModel):
    toll_cents: int = Field(0, validation_alias=AliasChoices("toll", "tollCents"))


class Renaming(Leg):
    @model_validator(mode="before")
    @classmethod
    def rename(cls, content):
        return {"toll_cents": content["tollCents"]}


class Drive(Leg):
    kind: Literal["drive"]


class Ferry(BaseModel):
    kind: Literal["ferry"]


class Billed(Leg):
    invoice: int


class Wrapped(BaseModel):
    leg: Leg | None = Field(None, validation_alias=AliasPath("trip", "leg"))


class Level(Enum):
    BASIC = "basic"


class Linked(BaseModel):
    id: str = ""
    key: str = Field("", alias="_key")
    type: str | None = None
    links: list[str] = Field(default_factory=list)
    metadata: dict[str, Any] | None = None
    coupon_code: str | None = None
    level: Level = Level.BASIC


WRONG = {"tollCents": 40}


def parse(message_type, content):
    return body_parser(message_type)(json.dumps(content).encode())


@pytest.mark.parametrize("name", ["tollCents", "TollCents", "TOLL_CENTS", "tollcents", "toll-cents"])
@pytest.mark.parametrize("message_type", [Leg, PlainLeg, LegDict, StrictLeg])
def test_another_spelling_of_an_absent_field_is_malformed(message_type, name):
    with pytest.raises(Malformed, match=f"toll_cents: .* has {name}.*alias"):
        parse(message_type, {name: 40})


@pytest.mark.parametrize(
    ("message_type", "content"),
    [
        (Route, {"first": WRONG}),
        (Route, {"legs": [{"toll_cents": 1}, WRONG]}),
        (Route, {"by_day": {"monday": [{}, WRONG]}}),
        (Route, {"ends": [{}, WRONG]}),
        (Route, {"detour": {"detour": {"legs": [WRONG]}}}),
        (RootModel[list[Leg]], [WRONG]),
        (list[Leg], [{"tollCents": 0}, WRONG]),
        (Linked, {"Links": ["/orders/1"]}),
        (Linked, {"_Key": "a1"}),
        (Aliased, {"toll_cents": 40}),
        (Drive | Ferry, WRONG | {"kind": "drive"}),
        (Billed | Ferry, WRONG | {"invoice": 7}),
        (list[Drive | Ferry | int], [7, WRONG | {"kind": "drive"}]),
        (list[Annotated[Drive | Ferry, Field(discriminator="kind")]], [{"kind": "ferry"}, WRONG | {"kind": "drive"}]),
    ],
)
def test_it_is_found_wherever_the_field_is(message_type, content):
    with pytest.raises(Malformed, match="The field is missing, but the body has"):
        parse(message_type, content)


@pytest.mark.parametrize(
    ("message_type", "content"),
    [
        (Leg, {"tolls": 40}),
        (Leg, WRONG | {"toll_cents": 40}),
        (list[Leg], [{}, WRONG | {"toll_cents": 40}]),
        (Aliased, WRONG),
        (Renaming, WRONG),
        (Route, {"notes": WRONG, "by_day": {"tollCents": []}}),
        (Route, {"_attachments": "attachments/"}),
        (Leg, {"_toll_cents": 40}),
        (Linked, {"_links": {"self": "/orders/1"}, "_id": "a1", "_metadata": {"v": 2}, "__type": "Order"}),
        (Linked, {"couponCode": None, "Links": [], "ID": "", "Level": "basic"}),
        (Leg, {"tollCents": 0}),
        (StrictLeg, {"tollCents": 0}),
        (Drive | Ferry, WRONG | {"kind": "ferry"}),
        (Leg | dict[str, int], WRONG),
        (Leg | Any, WRONG),
        (Leg | Ferry | int, 7),
        (Route, {"ends": []}),
        (Route, {"ends": 7}),
        (Wrapped, {"trip": [WRONG]}),
    ],
)
def test_a_name_that_hides_no_field_is_accepted(message_type, content):
    assert parse(message_type, content) is not None


@pytest.mark.parametrize("content", [[], 7, {"legs": {"a": 1}}, {"legs": [[], None]}, {"by_day": [1]}])
def test_a_body_of_another_shape_is_left_to_the_model(content):
    with pytest.raises(Malformed, match="Input should"):
        parse(Route, content)


def test_a_body_that_fits_no_member_of_a_union_is_left_to_the_model():
    with pytest.raises(Malformed, match="Input should be 'drive'"):
        parse(Drive | Ferry, WRONG | {"kind": "walk"})


async def test_a_copy_of_a_message_from_before_the_field_existed_is_a_duplicate():
    class Before(BaseModel):
        account: str

    class After(Before, Leg):
        pass

    releases = Releases()
    body = WRONG | {"account": "a"}
    assert await deliver(releases.deploy("queue", "legs", model=Before), "legs", body) == Processed(1)

    upgraded = releases.deploy("queue", "legs", model=After)
    assert isinstance(await deliver(upgraded, "legs", body), Duplicate)
    assert (await deliver(upgraded, "legs", body, id="m2")).reason == "Malformed"
