"""A model never inherits the fields of a value of another class, or of another item of its list."""

import typing
from dataclasses import dataclass, make_dataclass
from enum import Enum
from typing import Annotated, Any, Literal

import pydantic
import pytest
from pydantic import BaseModel, Field, RootModel, create_model

from shared.idempotency import LikelyMistake

from .merging import in_dataclass, in_model, merged, rewritten

in_both = pytest.mark.parametrize("document", [in_model, in_dataclass])


class Status(Enum):
    FREE = "free"
    HELD = "held"


type FreeTag = Literal["free"]


class Free(BaseModel):
    status: Literal["free"] = "free"


class Held(BaseModel):
    status: Literal["held"] = "held"
    holder: str


@dataclass
class PlainFree:
    status: "Literal['free']" = "free"


@pydantic.dataclasses.dataclass
class ValidatedFree:
    status: Literal[Status.FREE] = Status.FREE


def with_tag(annotation, default="free"):
    return create_model("Free", status=(annotation, default))()


def with_local_tag():
    class Local(Enum):
        FREE = "free"

    @dataclass
    class LocalFree:
        status: "Literal[Local.FREE]" = Local.FREE

    return LocalFree()


FREE_SEATS = {
    "a model": Free(),
    "a dataclass with a string annotation": PlainFree(),
    "a pydantic dataclass with an enum": ValidatedFree(),
    "a local enum": with_local_tag(),
    "an optional tag": with_tag(Literal["free"] | None),
    "an annotated tag in a dataclass": make_dataclass("Free", [("status", Annotated[Literal["free"], "tag"])])("free"),
    "a type alias": with_tag(FreeTag),
    "an alias": create_model("Free", state=(Literal["free"], Field("free", alias="status")))(),
    "a root model": RootModel[Free | Held](Free()),
}
HELD = {"status": "held", "holder": "Ann"}


@pytest.mark.parametrize("seat", FREE_SEATS.values(), ids=FREE_SEATS)
def test_a_document_with_another_tag_passes_on_no_fields(seat):
    with pytest.raises(LikelyMistake, match=r"another class.*\['holder'\]") as refusal:
        merged(seat, HELD)
    assert "Ann" not in str(refusal.value)


@pytest.mark.parametrize("seat", [Free(), PlainFree()])
def test_a_document_with_the_same_tag_keeps_its_fields(seat):
    assert merged(seat, {"status": "free", "row": 7}) == {"status": "free", "row": 7}


def test_a_document_with_another_tag_is_replaced_if_it_has_no_further_values():
    assert merged(Free(), {"status": "held", "holder": None}) == {"status": "free"}


def test_a_tag_can_change_to_another_of_its_values():
    seat = with_tag(Literal["free", "held"])
    assert merged(seat, HELD) == {"status": "free", "holder": "Ann"}


def test_a_model_can_add_a_required_field_to_a_document():
    shipped = create_model("Shipped", tracking=(str, ...))(tracking="T1")
    assert merged(shipped, {"total": 5}) == {"total": 5, "tracking": "T1"}


def test_a_root_model_with_a_dict_replaces_the_document():
    assert merged(RootModel[dict[str, int]]({"a": 1}), {"a": 1, "b": 2}) == {"a": 1}


class Region(BaseModel):
    city: str


class Address(BaseModel):
    street: str
    city: str


@dataclass
class PlainRegion:
    city: str


@dataclass
class PlainAddress:
    street: str
    city: str


HIGH_STREET = {"street": "1 High St", "city": "Leeds"}
WRAPPERS = {
    "alone": (lambda hint: hint, lambda value: value),
    "optional": (lambda hint: hint | None, lambda value: value),
    "in a list": (lambda hint: list[hint], lambda value: [value]),
    "in a tuple": (lambda hint: tuple[hint, ...], lambda value: (value,)),
    "in a dict": (lambda hint: dict[str, hint], lambda value: {"home": value}),
    "in lists in a dict": (lambda hint: dict[str, list[hint]], lambda value: {"home": [value]}),
}
wrapped = pytest.mark.parametrize(("annotate", "wrap"), WRAPPERS.values(), ids=WRAPPERS)
unions = pytest.mark.parametrize(
    ("address", "region"), [(Address, Region), (PlainAddress, PlainRegion), (Address, PlainRegion)]
)


def as_json(value):
    return pydantic.TypeAdapter(Any).dump_python(value, mode="json")


@in_both
@wrapped
@unions
def test_a_smaller_class_of_a_union_replaces_the_value_whole(document, annotate, wrap, address, region):
    written = document(annotate(address | region), wrap(region(city="Leeds")))
    assert merged(written, {"part": as_json(wrap(HIGH_STREET))}) == {"part": as_json(wrap({"city": "Leeds"}))}


@in_both
@wrapped
@unions
def test_the_same_class_of_a_union_keeps_its_fields(document, annotate, wrap, address, region):
    stored = {"part": as_json(wrap({"city": "Leeds", "county": "Yorkshire"}))}
    assert merged(document(annotate(address | region), wrap(region(city="Leeds"))), stored) == stored


@dataclass
class PostalAddress(PlainAddress):
    postcode: str


@dataclass
class PlainHeld:
    holder: str
    status: Literal["held"] = "held"


@pytest.mark.parametrize(
    ("rival", "value", "stored"),
    [(PostalAddress, PlainRegion("Leeds"), HIGH_STREET), (PlainHeld, PlainFree(), {"status": "free", "holder": "Ann"})],
    ids=["it requires a further field", "it has another tag"],
)
def test_a_value_keeps_a_field_that_a_class_of_its_union_declares_if_that_class_does_not_fit(rival, value, stored):
    assert merged(in_dataclass(rival | type(value), value), {"part": stored}) == {"part": stored}


def test_an_item_that_becomes_a_smaller_class_inherits_nothing_although_it_stays_in_its_place():
    with_code = {"street": "2 Low St", "city": "York", "doorCode": "1234"}
    written = in_model(list[Address | Region], [Region(city="Leeds"), Address(**with_code)])
    assert merged(written, {"part": [HIGH_STREET, with_code]}) == {"part": [{"city": "Leeds"}, with_code]}


@dataclass
class Commuter:
    home: PlainRegion


def beside_a_commuter(places):
    """Return a document in which a dict and a model share a position, and both have the name `home`."""
    annotation = dict[str, Commuter | dict[str, PlainAddress | PlainRegion]]
    return in_dataclass(annotation, {"ann": Commuter(PlainRegion("York")), "bo": places})


@pytest.mark.parametrize(
    "stored",
    [{"home": HIGH_STREET}, {"home": {"city": "Leeds"}, "work": HIGH_STREET}],
    ids=["a value becomes a smaller class", "a key is removed"],
)
def test_a_dict_is_not_taken_for_a_model_that_has_one_of_its_keys_as_a_field(stored):
    written = beside_a_commuter({"home": PlainRegion("Leeds")})
    assert merged(written, {"part": {"bo": stored}})["part"]["bo"] == {"home": {"city": "Leeds"}}


type Location = PlainAddress | PlainRegion
type Many[T] = list[T]


@dataclass
class WithStrings:
    part: "Sequence[PlainAddress | PlainRegion]"  # noqa: F821 - as if it were imported only for a type checker


@pytest.mark.parametrize(
    "written",
    [
        WithStrings([PlainRegion("Leeds")]),
        in_dataclass(list[Location], [PlainRegion("Leeds")]),
        in_dataclass(Many[Location], [PlainRegion("Leeds")]),
        in_model(RootModel[list[Address | Region]], [Region(city="Leeds")]),
    ],
    ids=["a string", "a type alias", "a generic alias", "a root model"],
)
def test_a_union_is_found_behind_another_annotation(written):
    assert merged(written, {"part": [HIGH_STREET]}) == {"part": [{"city": "Leeds"}]}


def test_a_union_with_an_unknown_class_passes_on_no_fields():
    with pytest.raises(LikelyMistake, match=r"\['street'\]"):
        merged(in_dataclass("Unknown | PlainRegion", PlainRegion("Leeds")), {"part": HIGH_STREET})
    with pytest.raises(LikelyMistake, match=r"\['street'\]"):
        merged(in_dataclass("list[Unknown | PlainRegion]", [PlainRegion("Leeds")]), {"part": [HIGH_STREET]})


type Undeclared = list[Undefined | PlainRegion]  # noqa: F821


def test_an_alias_with_an_unknown_class_is_written_but_passes_on_no_fields():
    written = in_dataclass(Undeclared, [PlainRegion("Leeds")])

    assert merged(written, {"part": [{"city": "York"}]}) == {"part": [{"city": "Leeds"}]}
    with pytest.raises(LikelyMistake, match=r"\['street'\]"):
        merged(written, {"part": [HIGH_STREET]})


def with_an_undefined_name():
    return Undefined  # noqa: F821


def with_an_unassigned_variable():
    raise UnboundLocalError


@pytest.mark.parametrize("annotation", ["with_an_undefined_name()", "with_an_unassigned_variable()"])
def test_an_annotation_that_cannot_be_evaluated_passes_on_no_fields(annotation):
    document = make_dataclass("Document", [("part", annotation)], module=__name__)
    with pytest.raises(LikelyMistake, match=r"\['street'\]"):
        merged(document(PlainRegion("Leeds")), {"part": HIGH_STREET})


def test_an_item_of_an_unknown_collection_inherits_no_fields():
    with pytest.raises(LikelyMistake, match=r"\['street'\]"):
        merged(in_dataclass("Unknown", [PlainRegion("Leeds")]), {"part": [HIGH_STREET]})


def test_a_union_is_found_in_the_argument_of_a_generic_dataclass():
    @dataclass
    class Box[T]:
        items: list[T]

    written = in_dataclass(Box[Location], Box([PlainRegion("Leeds")]))
    assert merged(written, {"part": {"items": [HIGH_STREET]}}) == {"part": {"items": [{"city": "Leeds"}]}}


@pytest.mark.parametrize(
    ("annotation", "wrap"),
    [
        (PlainRegion, lambda value: value),
        (list[PlainRegion], lambda value: [value]),
        (typing.List, lambda value: [value]),  # noqa: UP006
    ],
    ids=["a class", "a list", "a list without arguments"],
)
def test_a_generic_dataclass_keeps_the_fields_of_a_member_that_has_no_type_variable(annotation, wrap):
    @dataclass
    class Box[T]:
        origin: annotation

    stored = {"part": {"origin": wrap({"city": "Leeds", "county": "Yorkshire"})}}
    assert merged(in_dataclass(Box[int], Box(wrap(PlainRegion("Leeds")))), stored) == stored


def test_a_generic_class_without_arguments_does_not_take_those_of_its_outer_class():
    item = typing.TypeVar("item")
    inner = make_dataclass("Inner", [("value", item)], bases=(typing.Generic[item],))
    outer = make_dataclass("Outer", [("inner", inner)], bases=(typing.Generic[item],))

    stored = {"part": {"inner": {"value": HIGH_STREET}}}
    assert merged(in_dataclass(outer[Location], outer(inner(PlainRegion("Leeds")))), stored) == stored


type Tree = Region | list[Tree]


def test_an_alias_can_refer_to_itself():
    stored = [[{"city": "Leeds", "county": "Yorkshire"}]]
    assert rewritten(Tree, stored) == stored


def test_a_string_annotation_can_name_the_written_class_although_its_module_does_not():
    stored = {"part": {"city": "Leeds", "county": "Yorkshire"}}
    assert merged(in_dataclass("PlainRegion | None", PlainRegion("Leeds")), stored) == stored


def test_another_member_of_a_discriminated_union_replaces_the_value_whole():
    seat = Annotated[Free | Held, Field(discriminator="status")]
    assert merged(in_model(list[seat], [Free()]), {"part": [HELD | {"row": 7}]}) == {"part": [{"status": "free"}]}


def test_an_untyped_value_passes_nothing_to_a_model_with_which_it_shares_no_field():
    pickup = create_model("Pickup", is_urgent=(bool, False))()
    with pytest.raises(LikelyMistake, match="would delete"):
        merged(in_model(Any, pickup), {"part": HIGH_STREET})


@in_both
def test_a_new_required_field_does_not_make_a_value_another_class(document):
    with pytest.raises(LikelyMistake, match=r"\['doorCode'\]"):
        merged(document(PlainAddress, PlainAddress(**HIGH_STREET)), {"part": {"city": "Leeds", "doorCode": "1234"}})


def test_a_new_required_list_does_not_make_a_value_another_class():
    route = make_dataclass("Route", [("city", str), ("stops", list[str])])
    with pytest.raises(LikelyMistake, match=r"\['street'\]"):
        merged(in_dataclass(route, route("Leeds", [])), {"part": HIGH_STREET})


@in_both
@pytest.mark.parametrize("region", [Region, PlainRegion])
def test_a_value_that_has_no_field_of_the_annotated_class_is_replaced_whole(document, region):
    assert merged(document(region, region(city="Leeds")), {"part": {"locker": 7}}) == {"part": {"city": "Leeds"}}


class Instalment(BaseModel):
    cents: int


class OpenInstalment(Instalment, extra="allow"): ...


class NamedInstalment(Instalment):
    invoice: str


@dataclass
class PlainInstalment:
    cents: int


JANUARY = {"cents": 100, "invoice": "january"}
FEBRUARY = {"cents": 100, "invoice": "february"}


def remove_first(items):
    del items[0]


@pytest.mark.parametrize("instalment", [Instalment, PlainInstalment])
@pytest.mark.parametrize("stored", [[JANUARY, FEBRUARY], [JANUARY, {"cents": 100}], [{"cents": 100}, FEBRUARY]])
def test_removing_one_of_several_lookalikes_is_refused(instalment, stored):
    with pytest.raises(LikelyMistake, match=r"differ only in .*\['invoice'\].*extra=\"allow\"") as refusal:
        rewritten(list[instalment], stored, remove_first)
    assert "uary" not in str(refusal.value)


@pytest.mark.parametrize("remedy", [OpenInstalment, NamedInstalment])
def test_a_lookalike_can_be_removed_from_a_model_that_holds_its_fields(remedy):
    assert rewritten(list[remedy], [JANUARY, FEBRUARY], remove_first) == [FEBRUARY]


def test_one_of_several_equal_items_can_be_removed():
    assert rewritten(list[Instalment], [JANUARY | {"note": None}, JANUARY], remove_first)[0]["invoice"] == "january"


def test_all_lookalikes_can_be_removed():
    written = in_model(list[Instalment], [Instalment(cents=5)])
    assert merged(written, {"part": [JANUARY, FEBRUARY, {"cents": 5}]}) == {"part": [{"cents": 5}]}


def test_a_copy_of_an_item_inherits_nothing():
    assert rewritten(list[Instalment], [JANUARY], lambda items: items.append(items[0])) == [JANUARY, {"cents": 100}]


def test_an_item_keeps_its_fields_although_a_validator_sorts_the_list():
    ordered = Annotated[list[Instalment], pydantic.AfterValidator(lambda items: sorted(items, key=repr))]
    march = {"cents": 200, "invoice": "march"}
    assert rewritten(ordered, [march, JANUARY]) == [JANUARY, march]
