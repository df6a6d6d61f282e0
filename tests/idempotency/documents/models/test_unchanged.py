"""A nested model that the handler has not changed keeps its undeclared fields, however another service wrote it."""

from collections import deque
from dataclasses import dataclass, field, make_dataclass
from datetime import UTC, date, datetime
from decimal import Decimal
from typing import Annotated
from uuid import UUID, uuid4

import pydantic
import pytest
from pydantic import (
    AliasChoices,
    AliasPath,
    BaseModel,
    Field,
    RootModel,
    WrapSerializer,
    computed_field,
    create_model,
    model_validator,
)
from pydantic.alias_generators import to_camel

from shared.idempotency import LikelyMistake

from .merging import in_dataclass, in_model, merged, rewritten

CODE = {"doorCode": "1234"}
NEW_YEAR = datetime(2027, 1, 1, tzinfo=UTC)
FORMATS = {
    "a time with an offset": ("2027-01-01T00:00:00+00:00", NEW_YEAR, "2027-01-01T00:00:00Z"),
    "a time with a fraction": ("2027-01-01T00:00:00.000Z", NEW_YEAR, "2027-01-01T00:00:00Z"),
    "a date": ("2027-01-01", date(2027, 1, 1), "2027-01-01"),
    "a decimal as a number": (1.5, Decimal("1.5"), "1.5"),
    "a UUID in capitals": ("A" * 32, UUID("a" * 32), "aaaaaaaa-aaaa-aaaa-aaaa-aaaaaaaaaaaa"),
}


@pytest.mark.parametrize("document", [in_model, in_dataclass])
@pytest.mark.parametrize(("stored", "value", "written"), FORMATS.values(), ids=FORMATS)
def test_another_format_is_no_change(document, stored, value, written):
    nested = document(type(value), value)
    result = merged(document(list[type(nested)], [nested]), {"part": [{"part": stored} | CODE]})
    assert result == {"part": [{"part": written} | CODE]}


def test_a_text_that_looks_like_a_time_is_compared_as_text():
    nested = in_dataclass(str, "2027-01-01T00:00:00Z")
    with pytest.raises(LikelyMistake, match="doorCode"):
        merged(in_dataclass(type(nested), nested), {"part": {"part": "2027-01-01T00:00:00+00:00"} | CODE})


class Line(BaseModel):
    sku: str
    vat: int = 20
    tags: list[str] = Field(default_factory=lambda: ["new"])
    id: UUID = Field(default_factory=uuid4)


@dataclass
class PlainLine:
    sku: str
    vat: int = 20
    tags: list[str] = field(default_factory=lambda: ["new"])
    id: UUID = field(default_factory=uuid4)


@pydantic.dataclasses.dataclass
class ValidatedLine(PlainLine): ...


all_lines = pytest.mark.parametrize("line", [Line, PlainLine, ValidatedLine])


@all_lines
def test_defaults_are_written_beside_the_kept_fields(line):
    tea = line(sku="tea")
    expected = {"sku": "tea", "vat": 20, "tags": ["new"], "id": str(tea.id)} | CODE
    assert merged(in_model(line, tea), {"part": {"sku": "tea"} | CODE}) == {"part": expected}


@all_lines
def test_items_with_generated_defaults_keep_their_own_fields(line):
    stored = [{"sku": "tea", "bin": 1}, {"sku": "tea", "bin": 2, "id": str(uuid4())}, {"sku": "jam", "bin": 3}]
    assert [item["bin"] for item in rewritten(list[line], stored, list.reverse)] == [3, 2, 1]


@all_lines
@pytest.mark.parametrize("change", [{"vat": 5}, {"tags": []}])
def test_another_value_than_the_default_is_a_change(line, change):
    with pytest.raises(LikelyMistake, match="doorCode"):
        merged(in_model(line, line(sku="tea", **change)), {"part": {"sku": "tea"} | CODE})


@all_lines
def test_another_id_than_the_stored_one_is_a_change(line):
    with pytest.raises(LikelyMistake, match="doorCode"):
        merged(in_model(list[line], [line(sku="tea")]), {"part": [{"sku": "tea", "id": str(uuid4())} | CODE]})


class Audit(BaseModel):
    id: UUID = Field(default_factory=uuid4)


class LineId(RootModel[UUID]):
    root: UUID = Field(default_factory=uuid4)


@dataclass
class Numbering:
    last: int = 0

    def __call__(self):
        self.last += 1
        return self.last


@pytest.mark.parametrize(
    ("annotation", "factory"),
    [(Audit, Audit), (LineId, LineId), (int, Numbering())],
    ids=["a model", "a root model", "a callable dataclass"],
)
def test_a_default_that_differs_each_time_is_no_change(annotation, factory):
    line = create_model("Line", sku=(str, ...), key=(annotation, Field(default_factory=factory)))
    assert rewritten(line, {"sku": "tea"} | CODE)["doorCode"] == "1234"


def test_another_value_than_the_one_that_a_class_makes_as_the_default_is_a_change():
    line = make_dataclass("Line", [("sku", str), ("discount", Decimal, field(default_factory=Decimal))])
    with pytest.raises(LikelyMistake, match="doorCode"):
        merged(in_dataclass(line, line("tea", Decimal(5))), {"part": {"sku": "tea"} | CODE})


class Strict(BaseModel, strict=True):
    since: datetime


class Computing(BaseModel):
    street: str
    secret: str = Field("", exclude=True)

    @computed_field
    def length(self) -> int:
        return len(self.street)


class Trimmed(BaseModel, str_strip_whitespace=True, alias_generator=to_camel):
    street_name: str


class InContext(BaseModel):
    street: str
    flat: str | None = None

    @model_validator(mode="before")
    @classmethod
    def check_tenant(cls, stored, info):
        assert info.context["tenant"]
        return stored


READINGS = {
    "a strict model": (Strict(since=NEW_YEAR), {"since": "2027-01-01T00:00:00+00:00"}),
    "a computed field": (Computing(street="High St"), {"street": "High St"}),
    "an alias and a conversion": (Trimmed(streetName="High St"), {"streetName": " High St "}),
    "a validation context": (InContext.model_validate({"street": "A"}, context={"tenant": "t"}), {"street": "A"}),
}


@pytest.mark.parametrize(("nested", "stored"), READINGS.values(), ids=READINGS)
def test_a_model_is_compared_with_what_it_reads(nested, stored):
    result = merged(in_dataclass(type(nested), nested), {"part": stored | CODE})
    assert result == {"part": nested.model_dump(mode="json", by_alias=True) | CODE}


class Stop(BaseModel, frozen=True):
    city: str
    minutes: int = 5


@pytest.mark.parametrize("annotation", [tuple[Stop, Stop], deque[Stop], frozenset[Stop]])
def test_the_items_of_any_collection_keep_their_fields(annotation):
    result = rewritten(annotation, [{"city": "Ghent", "bay": 1}, {"city": "Oslo", "bay": 2}])
    assert {item["city"]: item["bay"] for item in result} == {"Ghent": 1, "Oslo": 2}


@dataclass
class Door:
    door_number: int
    is_locked: bool = False


def test_a_dataclass_is_read_with_the_aliases_of_its_outer_model():
    class House(BaseModel, alias_generator=to_camel):
        front_door: Door

    stored = {"frontDoor": {"doorNumber": 7} | CODE}
    assert merged(House.model_validate(stored), stored) == {"frontDoor": {"doorNumber": 7, "isLocked": False} | CODE}


def test_a_dataclass_is_read_with_the_conversions_of_its_outer_model():
    assert rewritten(Door, {"door_number": "7"} | CODE) == {"door_number": 7, "is_locked": False} | CODE


class Journey(BaseModel):
    note: str | None = None
    stop: Stop


@dataclass(kw_only=True)
class PlainJourney:
    note: str | None = None
    stop: Stop


def with_a_tag_first(value, write):
    return {"kind": "journey"} | write(value)


def without_nulls(value, write):
    return {name: member for name, member in write(value).items() if member is not None}


def with_a_tag_in_place_of_nulls(value, write):
    return without_nulls(value, write) | {"kind": "journey"}


@pytest.mark.parametrize(
    ("annotation", "serializer"),
    [
        (Journey, with_a_tag_first),
        (PlainJourney, with_a_tag_first),
        (dict[str, Stop | None], with_a_tag_first),
        (Journey, without_nulls),
        (PlainJourney, without_nulls),
        (dict[str, Stop | None], without_nulls),
        (Journey, with_a_tag_in_place_of_nulls),
        (PlainJourney, with_a_tag_in_place_of_nulls),
    ],
)
def test_a_member_keeps_its_fields_although_a_serializer_adds_or_omits_others(annotation, serializer):
    stop = {"city": "Ghent", "minutes": 5, "bay": 1}
    assert rewritten(Annotated[annotation, WrapSerializer(serializer)], {"note": None, "stop": stop})["stop"] == stop


def test_a_list_keeps_its_fields_beside_one_that_is_written_as_null():
    stops = Annotated[list[Stop], WrapSerializer(lambda stops, write: write(stops) or None)]
    route = [{"city": "Ghent", "minutes": 5, "bay": 1}]
    assert rewritten(dict[str, stops], {"out": route, "back": []}) == {"out": route, "back": None}


class ByName(BaseModel, validate_by_name=True):
    zone: int
    city: str = Field(alias="City")


class Populated(BaseModel, populate_by_name=True):
    zone: int
    city: str = Field(alias="City")


Populated.model_config.pop("validate_by_name", None)  # Pydantic 2.10 does not derive this setting.


@pydantic.dataclasses.dataclass
class ValidatedTown:
    zone: int
    city: str = Field(alias="City")


@pytest.mark.parametrize("town", [ByName, Populated, ValidatedTown])
def test_a_field_that_is_stored_under_its_attributes_name_is_declared(town):
    written = in_model(town, town(zone=1, City="Oslo"))
    assert merged(written, {"part": {"zone": 1, "city": "Ghent"}}) == {"part": {"zone": 1, "City": "Oslo"}}


def test_a_pydantic_dataclass_does_not_keep_the_old_name_of_a_field():
    @pydantic.dataclasses.dataclass
    class Renamed:
        city: str = Field(validation_alias=AliasChoices("city", "town"))

    assert merged(Renamed(city="Oslo"), {"town": "Ghent"}) == {"city": "Oslo"}


def test_a_model_without_validators_keeps_its_fields_although_it_reads_other_names_than_it_writes():
    imported = create_model("Imported", city=(str, Field(validation_alias="Town")))
    assert rewritten(imported, {"Town": "Ghent"} | CODE) == {"city": "Ghent"} | CODE


def test_a_renamed_field_takes_its_undeclared_fields_along():
    trip = create_model("Trip", stop=(Annotated[Stop, Field(validation_alias=AliasChoices("stop", "halt"))], ...))
    stored = {"halt": {"city": "Ghent", "bay": 1}}
    assert merged(trip.model_validate(stored), stored) == {"stop": {"city": "Ghent", "minutes": 5, "bay": 1}}


class Flattened(BaseModel):
    city: str = Field(validation_alias=AliasChoices("city", AliasPath("address", "city")))


@pytest.mark.parametrize(("further", "is_kept"), [({}, False), (CODE, True)])
def test_the_object_of_an_alias_path_is_kept_only_if_it_has_further_fields(further, is_kept):
    stored = {"address": {"city": "Ghent"} | further}
    assert merged(Flattened.model_validate(stored), stored) == {"city": "Ghent"} | (stored if is_kept else {})


def test_the_object_of_an_alias_path_is_not_kept_if_it_would_undo_a_change():
    city = Field(validation_alias=AliasChoices(AliasPath("address", "city"), "city"))
    moved = create_model("Moved", city=(str, city))(city="Oslo")
    with pytest.raises(LikelyMistake, match=r"would not be read back.*\['address'\]"):
        merged(moved, {"address": {"city": "Ghent"} | CODE})


class Folder(BaseModel):
    name: str
    folders: "list[Folder]" = []


def test_a_recursive_model_keeps_its_fields_at_each_depth():
    result = rewritten(Folder, {"name": "a", "size": 1, "folders": [{"name": "b", "size": 2}]})
    assert result == {"name": "a", "size": 1, "folders": [{"name": "b", "size": 2, "folders": []}]}


def test_a_changed_item_can_drop_a_nested_value_with_undeclared_fields():
    leg = create_model("Leg", stop=(Stop | None, ...))
    stored = [{"stop": {"city": "Ghent", "bay": 1}}, {"stop": {"city": "Oslo", "minutes": 5}}]
    result = rewritten(list[leg], stored, lambda legs: setattr(legs[0], "stop", None))
    assert result == [{"stop": None}, stored[1]]
