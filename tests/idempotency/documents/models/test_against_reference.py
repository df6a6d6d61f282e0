"""Random changes to random documents give the same results and refusals as the reference implementation."""

import dataclasses
from collections import Counter
from copy import deepcopy
from datetime import datetime
from random import Random
from typing import Annotated, Literal, TypedDict

import pydantic
import pytest

from shared.idempotency import LikelyMistake

from .merging import merged
from .reference import CLASSES, HOLDS, REQUIRED, Refused, Thing, as_json, expected_document

SEEDS = 200
VALUES = {
    "code": [1, 2, 3],
    "city": ["Ghent", "Oslo"],
    "street": ["High St", "Low St"],
    "flat": [None, "2b"],
    "holder": ["Ann", "Bo"],
    "sku": ["tea", "jam", "oil"],
    "quantity": [1, 2],
    "due": [None, "2027-01-01T09:00:00Z"],
}
"""There are few values, so that items often look alike."""


def rename_article(stored):
    if not isinstance(stored, dict):
        return stored
    return {"sku" if name == "article" else name: value for name, value in stored.items()}


class Migrating(pydantic.BaseModel):
    upgrade = pydantic.model_validator(mode="before")(staticmethod(rename_article))


def model(name, fields, base=pydantic.BaseModel):
    declared = {key: (hint, ... if default is REQUIRED else default) for key, hint, default in fields}
    return pydantic.create_model(name, __base__=base, **declared)


def migrating_model(name, fields):
    return model(name, fields, Migrating)


def migrating_parent(name, fields):
    """The validator of a line belongs to the order's fields."""
    if name == "Line":
        return model(name, fields)
    return migrating_model(name, fields)


def plain_dataclass(name, fields):
    def field(default):
        if isinstance(default, list | dict):
            return dataclasses.field(default_factory=type(default))
        return dataclasses.field() if default is REQUIRED else dataclasses.field(default=default)

    return dataclasses.make_dataclass(
        name, [(key, hint, field(default)) for key, hint, default in fields], kw_only=True
    )


def pydantic_dataclass(name, fields):
    return pydantic.dataclasses.dataclass(plain_dataclass(name, fields), kw_only=True)


def models_in_a_dataclass(name, fields):
    return (plain_dataclass if name == "Order" else model)(name, fields)


def dataclasses_in_a_model(name, fields):
    return (model if name == "Order" else plain_dataclass)(name, fields)


def typed_dicts_in_a_model(name, fields):
    """The members of unions stay models, because the reference knows the class of each written value."""
    if name not in ("Line", "Part"):
        return model(name, fields)

    def annotation(hint, default):
        return hint if default is REQUIRED else Annotated[hint, pydantic.Field(default=default)]

    return TypedDict(name, {key: annotation(hint, default) for key, hint, default in fields})


MIGRATING = [migrating_model, migrating_parent]
MIXED = [models_in_a_dataclass, dataclasses_in_a_model, typed_dicts_in_a_model]
DEFINITIONS = [model, plain_dataclass, pydantic_dataclass, *MIXED, *MIGRATING]


def classes_from(define):
    classes = {}

    def add(name, **hints):
        classes[name] = define(name, [(key, hints[key], default) for key, default in CLASSES[name].items()])
        return classes[name]

    part = add("Part", code=int)
    place = add("Region", city=str) | add("Address", city=str, street=str, flat=str | None)
    payment = add("Card", kind=Literal["card"], holder=str) | add("Voucher", kind=Literal["voucher"], holder=str)
    line = add("Line", sku=str, quantity=int, due=datetime | None, parts=list[part], payment=payment | None)
    if define is migrating_parent:
        line = Annotated[line, pydantic.BeforeValidator(rename_article)]
    collections = {"lines": list[line], "stops": list[place], "named": dict[str, line], "boxes": list[list[part]]}
    add("Order", kind=Literal["order"], sku=str, place=place | None, **collections)
    return classes


def instance(value, classes, field=None):
    if isinstance(value, Thing):
        return classes[value.class_name](**instance(value.fields, classes))
    if isinstance(value, dict):
        return {name: instance(member, classes, name) for name, member in value.items()}
    if isinstance(value, list):
        return [instance(item, classes) for item in value]
    return datetime.fromisoformat(value) if field == "due" and value else value


def random_thing(random, class_name):
    fields = CLASSES[class_name]
    return Thing(class_name, {name: fields[name] if name == "kind" else random_value(random, name) for name in fields})


def random_item(random, field):
    if field == "boxes":
        return random_value(random, "parts")
    return random_thing(random, random.choice(HOLDS[field]))


def random_value(random, field):
    if field in VALUES:
        return random.choice(VALUES[field])
    if field in ("place", "payment"):
        return random.choice([None, random_item(random, field)])

    items = [random_item(random, field) for _ in range(random.randrange(3))]
    if field == "named":
        return dict(zip("ab", items, strict=False))
    return items + deepcopy(items[: random.randrange(2)])


def as_stored(random, value, share, has_old_names):
    """Return a value as another service writes it. A share of its objects has further fields."""
    if isinstance(value, list):
        return [as_stored(random, item, share, has_old_names) for item in value]
    if isinstance(value, dict):
        return {name: as_stored(random, member, share, has_old_names) for name, member in value.items()}
    if not isinstance(value, Thing):
        return value

    stored = as_stored(random, value.fields, share, has_old_names)
    for name, default in CLASSES[value.class_name].items():
        if name != "kind" and stored[name] == default and random.random() < 0.5:
            del stored[name]
    if stored.get("due") and random.random() < 0.5:
        stored["due"] = stored["due"].replace("Z", "+00:00")
    if has_old_names and "sku" in stored and random.random() < 0.5:
        stored["article"] = stored.pop("sku")
    if random.random() < share:
        stored[random.choice(["note", "bin"])] = random.choice([None, "x", "y", {"row": [1]}])
    return stored


def things_in(value):
    if isinstance(value, Thing):
        yield value
        yield from things_in(value.fields)
    elif isinstance(value, dict | list):
        for member in value.values() if isinstance(value, dict) else value:
            yield from things_in(member)


def change(random, order):
    thing = random.choice([order, random.choice(list(things_in(order)))])
    field = random.choice([name for name in thing.fields if name != "kind"])
    value = thing.fields[field]
    action = random.choice(["shuffle", "remove", "insert", "copy", "assign"])

    if not isinstance(value, list) or not value or action == "assign":
        thing.fields[field] = random_value(random, field)
    elif action == "shuffle":
        random.shuffle(value)
    elif action == "remove":
        del value[random.randrange(len(value))]
    else:
        item = random_item(random, field) if action == "insert" else deepcopy(random.choice(value))
        value.insert(random.randint(0, len(value)), item)


def outcome(refusal, write, *arguments):
    try:
        return write(*arguments)
    except refusal:
        return "refused"


@pytest.mark.parametrize("define", DEFINITIONS)
def test_the_result_is_that_of_the_reference(define):
    classes = classes_from(define)
    seen = Counter()

    for seed in range(SEEDS // 2 if define in MIGRATING else SEEDS):
        random = Random(f"{define.__name__} {seed}")  # noqa: S311
        order = random_thing(random, "Order")
        stored = as_stored(random, order, random.choice([0.05, 0.3, 0.8]), has_old_names=define in MIGRATING)
        if define not in MIGRATING and random.random() < 0.05:
            stored["kind"] = "quote"
        for _ in range(random.randrange(4)):
            change(random, order)

        expected = outcome(Refused, expected_document, order, stored)
        assert outcome(LikelyMistake, merged, instance(order, classes), stored) == expected, f"seed {seed}"
        seen["refused" if expected == "refused" else "as written" if expected == as_json(order) else "kept"] += 1

    assert min(seen[kind] for kind in ("refused", "as written", "kept")) >= 10
