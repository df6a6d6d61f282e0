"""Pydantic drops the unknown keys of a nested TypedDict when it reads. They are kept as for a nested model."""

from copy import deepcopy
from datetime import datetime
from typing import Annotated, Any, Literal, NewType, NotRequired, TypedDict
from uuid import UUID, uuid4

import pytest
import typing_extensions
from pydantic import (
    AliasGenerator,
    BaseModel,
    Field,
    PlainSerializer,
    RootModel,
    TypeAdapter,
    create_model,
    with_config,
)
from pydantic.alias_generators import to_camel

from shared.idempotency import LikelyMistake

from .merging import in_dataclass, in_model, merged, rewritten

CODE = {"doorCode": "1234"}
GHENT = {"city": "Ghent"}
OSLO = {"city": "Oslo"}


class Address(TypedDict):
    city: str
    flat_number: NotRequired[int]


class Extended(typing_extensions.TypedDict):
    city: str


class Page[T](TypedDict):
    items: list[T]


class Quoted(TypedDict):
    home: "NotRequired[Address]"


type ByName[T] = dict[str, T]

PLACES = {
    "alone": (Address, GHENT | CODE),
    "optional": (Address | None, GHENT | CODE),
    "from typing_extensions": (Extended, GHENT | CODE),
    "a new type": (NewType("Home", Address), GHENT | CODE),
    "in a list": (list[Address], [OSLO, GHENT | CODE]),
    "in a dict": (dict[str, Address], {"city": GHENT | CODE}),
    "in a generic alias": (ByName[Address], {"home": GHENT | CODE}),
    "in a generic TypedDict": (Page[Address], {"items": [GHENT | CODE], "next": 2}),
    "in a string annotation": (Quoted, {"home": GHENT | CODE}),
    "with no declared key": (Quoted, CODE),
}


@pytest.mark.parametrize("document", [in_model, in_dataclass])
@pytest.mark.parametrize(("annotation", "stored"), PLACES.values(), ids=PLACES)
def test_an_unchanged_value_keeps_its_unknown_keys(document, annotation, stored):
    part = TypeAdapter(annotation).validate_python(stored)
    assert merged(document(annotation, part), {"part": stored}) == {"part": stored}


CHANGES = {
    "another value": (GHENT, lambda part: part.update(OSLO)),
    "a key is added": (GHENT, lambda part: part.update(flat_number=2)),
    "a key is removed": (GHENT | {"flat_number": 2}, lambda part: part.pop("flat_number")),
}


@pytest.mark.parametrize(("stored", "change"), CHANGES.values(), ids=CHANGES)
def test_a_changed_value_neither_inherits_nor_loses_them(stored, change):
    with pytest.raises(LikelyMistake, match=r"this Address would delete .*\['doorCode'\]"):
        rewritten(Address, stored | CODE, change)
    with pytest.raises(LikelyMistake, match=r"this Address would delete .*\['doorCode'\]"):
        rewritten(list[Address], [stored | CODE], lambda items: change(items[0]))


def test_a_declared_key_can_be_removed():
    assert rewritten(Address, GHENT | {"flat_number": 2}, lambda part: part.pop("flat_number")) == GHENT


def test_an_entry_can_be_removed_from_a_dict_of_them():
    stored = {"city": OSLO | CODE, "work": GHENT}
    assert rewritten(dict[str, Address], stored, lambda part: part.pop("work")) == {"city": OSLO | CODE}


def test_moved_items_keep_their_own_keys():
    assert rewritten(list[Address], [GHENT | CODE, OSLO], list.reverse) == [OSLO, GHENT | CODE]


def test_removing_one_of_several_lookalikes_is_refused():
    with pytest.raises(LikelyMistake, match="differ only in fields that Address"):
        rewritten(list[Address], [GHENT | CODE, GHENT], list.pop)


def test_a_conversion_is_no_change():
    class Visit(TypedDict):
        floor: int
        since: datetime

    stored = {"floor": "2", "since": "2027-01-01T00:00:00+00:00"} | CODE
    assert rewritten(Visit, stored) == {"floor": 2, "since": "2027-01-01T00:00:00Z"} | CODE


def test_a_generated_default_of_an_optional_key_is_no_change():
    class Numbered(Address):
        id: NotRequired[Annotated[UUID, Field(default_factory=uuid4)]]

    assert rewritten(Numbered, GHENT | CODE)["doorCode"] == "1234"


def test_a_value_that_is_written_as_a_list_inherits_no_key():
    assert rewritten(Annotated[Address, PlainSerializer(lambda address: [address])], GHENT | CODE) == [GHENT]


class Gate(TypedDict):
    city: str
    doorCode: str
    bay: int


class Partial(TypedDict, total=False):
    city: str
    doorCode: str
    bay: int


class QuotedGate(TypedDict):
    city: str
    doorCode: "NotRequired[str]"
    bay: "NotRequired[int]"


@pytest.mark.parametrize(("rival", "expected"), [(Gate, GHENT | CODE), (Partial, GHENT), (QuotedGate, GHENT)])
def test_a_key_of_another_member_of_the_union_is_declared_only_if_that_member_lacks_no_required_key(rival, expected):
    assert merged(in_dataclass(Address | rival, GHENT), {"part": GHENT | CODE}) == {"part": expected}


class Card(TypedDict):
    kind: Literal["card"]


class Cash(TypedDict):
    kind: Literal["cash"]


def test_a_value_with_another_tag_replaces_the_old_one_whole():
    stored = {"kind": "card", "token": "t"}
    assert rewritten(Card | Cash, stored, lambda part: part.update(kind="cash")) == {"kind": "cash"}


def test_a_model_inherits_nothing_from_a_typed_dict_of_its_union():
    region = create_model("Region", city=(str, ...))
    assert merged(in_model(region | Address, region(**GHENT)), {"part": GHENT | {"flat_number": 2}}) == {"part": GHENT}


class Camel(BaseModel, alias_generator=to_camel):
    part: Address


class Generated(BaseModel, alias_generator=AliasGenerator(alias=to_camel)):
    part: Address


class Aliased(TypedDict):
    city: str
    flat_number: NotRequired[Annotated[int, Field(alias="flatNumber")]]


@pytest.mark.parametrize("model", [Camel, Generated, create_model("Declared", part=(Aliased, ...))])
def test_an_alias_is_a_declared_key(model):
    stored = {"part": GHENT | {"flatNumber": 2} | CODE}
    assert merged(model.model_validate(stored), stored) == stored

    stored = {"part": GHENT | {"flatNumber": 2}}
    document = model.model_validate(stored)
    del document.part["flat_number"]
    assert merged(document, stored) == {"part": GHENT}


@pytest.mark.parametrize(("stored", "written"), [({}, {}), ({"flat_number": 2}, {"flatNumber": 2})])
def test_a_key_with_an_alias_can_be_absent_or_stored_under_its_own_name(stored, written):
    class Document(BaseModel, populate_by_name=True):
        part: Aliased

    document = {"part": GHENT | stored | CODE}
    assert merged(Document.model_validate(document), document) == {"part": GHENT | written | CODE}


def test_a_plain_dataclass_writes_no_alias():
    stored = {"part": GHENT | {"flat_number": 2} | CODE}
    assert merged(in_dataclass(Aliased, GHENT | {"flat_number": 2}), stored) == stored


def test_a_plain_dataclass_can_remove_a_key_that_has_an_alias():
    assert merged(in_dataclass(Aliased, GHENT), {"part": GHENT | {"flat_number": 2}}) == {"part": GHENT}


@with_config(extra="allow")
class OpenAddress(Address): ...


@with_config(extra="ignore")
class ClosedAddress(Address): ...


class OpenDocument(BaseModel, extra="allow"):
    part: list[Address]


@pytest.mark.parametrize("model", [OpenDocument, create_model("Document", part=(list[OpenAddress], ...))])
def test_a_value_that_allows_unknown_keys_can_lose_one(model):
    stored = {"part": [GHENT | CODE]}
    document = model.model_validate(stored)
    del document.part[0]["doorCode"]
    assert merged(document, stored) == {"part": [GHENT]}


def test_its_own_settings_come_before_those_of_the_outer_model():
    class Inherited(ClosedAddress): ...

    class Document(OpenDocument):
        part: list[Inherited]

    stored = {"part": [GHENT | CODE]}
    assert merged(Document.model_validate(stored), stored) == stored


def test_dicts_that_still_hold_their_unknown_keys_can_change():
    stored = [GHENT | CODE, OSLO | {"bin": 7}]
    items = deepcopy(stored)
    items[0]["city"] = "Leeds"
    assert merged(in_dataclass(list[Address], items), {"part": stored}) == {"part": items}


def test_a_model_around_a_dict_that_holds_its_unknown_keys_is_unchanged():
    nested = in_dataclass(Address, GHENT | CODE)
    stored = {"part": {"part": GHENT | CODE, "floor": 2}}
    assert merged(in_dataclass(type(nested), nested), stored) == stored


@pytest.mark.parametrize(
    ("annotation", "further"), [(Address, {"bin": 7}), (Address | dict[str, str], {}), (Address | Any, {})]
)
def test_a_key_that_may_have_been_removed_on_purpose_is_not_put_back(annotation, further):
    with pytest.raises(LikelyMistake, match=r"\['doorCode'\]"):
        merged(in_dataclass(annotation, GHENT | further), {"part": GHENT | further | CODE})


def test_a_model_inside_it_keeps_its_fields():
    class Stop(TypedDict):
        region: create_model("Region", city=(str, ...), zone=(int, 1))

    assert rewritten(Stop, {"region": GHENT | CODE, "bay": 1}) == {"region": GHENT | CODE | {"zone": 1}, "bay": 1}


def test_a_root_model_of_one_loses_no_key_of_the_document():
    assert merged(RootModel[Address](GHENT | CODE), GHENT | CODE) == GHENT | CODE
    with pytest.raises(LikelyMistake, match=r"\['doorCode'\]"):
        merged(RootModel[Address](OSLO), GHENT | CODE)


@pytest.mark.parametrize(
    "annotation",
    [
        Annotated[list[Annotated[int, Field(gt=0)]], Field(alias="Numbers")],
        Annotated[list[int], Field(alias="Numbers"), Field(min_length=1)],
    ],
    ids=["of its items", "of its own"],
)
def test_an_alias_is_found_beside_constraints(annotation):
    class Doors(TypedDict):
        numbers: annotation

    assert rewritten(Doors, {"Numbers": [1]} | CODE) == {"Numbers": [1]} | CODE


def test_a_class_that_only_pydantic_can_look_up_loses_no_key():
    class Local(TypedDict):
        city: str

    class Outer(TypedDict):
        home: "Local"

    class Document(BaseModel):
        part: Outer

    stored = {"part": {"home": GHENT | CODE}}
    with pytest.raises(LikelyMistake, match="Define Local at the top level"):
        merged(Document.model_validate(stored), stored)


def test_a_dataclass_can_remove_a_key_although_its_annotation_is_unknown():
    assert merged(in_dataclass("Unknown", GHENT), {"part": GHENT | CODE}) == {"part": GHENT}


def test_an_unknown_name_does_not_make_a_model_another_class():
    region = create_model("Region", city=(str, ...), zone=(int, ...))
    nested = in_dataclass("Unknown | Region", region(city="Ghent", zone=1))
    with pytest.raises(LikelyMistake, match="doorCode"):
        merged(in_model(Any, nested), {"part": {"part": GHENT | CODE}})


def test_an_excluded_key_does_not_shift_the_others():
    class Account(TypedDict):
        secret: Annotated[str, Field(exclude=True)]
        home: Address

    assert rewritten(Account, {"secret": "s", "home": GHENT | CODE}) == {"home": GHENT | CODE}
