"""The merge's work grows linearly with a document, and not at all if no stored field is undeclared."""

import sys
from dataclasses import dataclass
from typing import Annotated
from uuid import UUID, uuid4

import pytest
from pydantic import AfterValidator, BaseModel, Field, TypeAdapter, create_model, model_validator

from shared.idempotency.database.serialization import to_json
from shared.idempotency.documents.undeclared_fields import with_undeclared_fields


class Line(BaseModel):
    sku: str
    quantity: int
    note: str | None = None


@dataclass
class PlainLine:
    sku: str
    quantity: int
    note: str | None = None


class NumberedLine(Line):
    id: UUID = Field(default_factory=uuid4)


class RenamedLine(Line):
    @model_validator(mode="before")
    @classmethod
    def upgrade(cls, stored):
        return {"sku" if name == "article" else name: value for name, value in stored.items()}


class Discount(BaseModel):
    code: str


class Gift(BaseModel):
    code: str
    wrapping: str


class Offer(BaseModel):
    quantity: int
    reason: Discount | Gift


def leave(lines): ...


def append(lines):
    lines.append(Line(sku="new", quantity=1))


def double(lines):
    for line in lines.values() if isinstance(lines, dict) else lines:
        line.quantity *= 2


def lines_with(**further):
    return lambda count: [{"sku": f"sku-{number}", "quantity": 1, **further} for number in range(count)]


def by_sku(make):
    return lambda count: {line["sku"]: line for line in make(count)}


def old_lines(count):
    return [{"article": f"sku-{number}", "quantity": 1, f"bin-{number}": 7} for number in range(count)]


def equal_lines(count):
    return [{"sku": "tea", "quantity": 1, "bin": 7} for _ in range(count)]


def offers(**further):
    def reason(number):
        return {"code": f"code-{number}"} | ({"wrapping": "red"} if number % 2 else {})

    return lambda count: [{"quantity": 1, "reason": reason(number), **further} for number in range(count)]


def reasons(count):
    return [{"code": f"code-{number}"} if number % 2 else {"sku": "tea", "quantity": 1} for number in range(count)]


def calls_for(count, annotation, make, change):
    """Return the number of function calls in the merge, and the lines that it stores."""
    order = create_model("Order", status=(str, ...), lines=(annotation, ...))
    model = order(status="paid", lines=TypeAdapter(annotation).validate_python(make(count)))
    change(model.lines)
    written = to_json(model)
    stored = {"status": "open", "lines": make(count), "region": "north"}

    calls = 0

    def count_call(frame, event, argument):
        nonlocal calls
        calls += event in ("call", "c_call")

    outer = sys.getprofile()
    sys.setprofile(count_call)
    try:
        result = with_undeclared_fields(model, written, stored)
    finally:
        sys.setprofile(outer)
    return calls, result["lines"]


NOTHING_UNDECLARED = {
    "untouched": (list[Line], lines_with(note=None), leave),
    "a line is appended": (list[Line], lines_with(note=None), append),
    "all lines change": (list[Line], lines_with(note=None), double),
    "sorted": (list[Line], lines_with(note=None), list.reverse),
    "a new optional field": (list[Line], lines_with(), leave),
    "a new optional field in a dataclass": (list[PlainLine], lines_with(), leave),
    "a new optional field in a dict": (dict[str, Line], by_sku(lines_with()), leave),
    "a new optional field in a union": (list[Line | Discount], reasons, leave),
}
UNDECLARED = {
    "sorted": (list[Line], lines_with(bin=7), list.reverse, True),
    "sorted dataclasses": (list[PlainLine], lines_with(bin=7), list.reverse, True),
    "generated ids": (list[NumberedLine], lines_with(bin=7), list.reverse, True),
    "migrated, each with another field": (list[RenamedLine], old_lines, list.reverse, True),
    "one of many equal lines is removed": (list[Line], equal_lines, list.pop, True),
    "lines differ only in a nested value": (list[Offer], offers(bin=7), list.reverse, True),
    "a dict": (dict[str, Line], by_sku(lines_with(bin=7)), leave, True),
    "all change after a field was removed": (list[Line], lines_with(bin=None), double, False),
    "all change, and hold a union": (list[Offer], offers(bin=None), double, False),
    "all change in a dict": (dict[str, Line], by_sku(lines_with(bin=None)), double, False),
}


@pytest.mark.parametrize("case", NOTHING_UNDECLARED.values(), ids=NOTHING_UNDECLARED)
def test_lines_without_undeclared_fields_cost_no_calls(case):
    few, _ = calls_for(200, *case)
    many, _ = calls_for(2000, *case)
    assert many < few + 100


@pytest.mark.parametrize(("annotation", "make", "change", "is_kept"), UNDECLARED.values(), ids=UNDECLARED)
def test_ten_times_the_lines_cost_ten_times_the_calls(annotation, make, change, is_kept):
    few, _ = calls_for(200, annotation, make, change)
    many, lines = calls_for(2000, annotation, make, change)
    assert many < 11 * few
    assert str(lines).count("'bin") == (len(lines) if is_kept else 0)


def test_a_validator_that_checks_the_lines_costs_no_calls():
    checked = Annotated[list[Line], AfterValidator(lambda lines: lines)]
    few, _ = calls_for(200, checked, lines_with(), leave)
    many, _ = calls_for(2000, checked, lines_with(), leave)
    assert many < few + 100


def test_untouched_lines_with_undeclared_fields_cost_a_few_calls_each():
    few, _ = calls_for(200, list[Line], lines_with(note=None, bin=7), append)
    many, lines = calls_for(2000, list[Line], lines_with(note=None, bin=7), append)
    assert many - few < 10 * 1800
    assert [line.get("bin") for line in lines] == [7] * 2000 + [None]
