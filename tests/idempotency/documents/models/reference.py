"""The rules for undeclared fields, written plainly for the classes in `CLASSES`, without any of the library's code.

A written value is made of `Thing`, lists, dicts and JSON values.
"""

from dataclasses import dataclass

REQUIRED = object()
CLASSES = {
    "Part": {"code": REQUIRED},
    "Region": {"city": REQUIRED},
    "Address": {"city": REQUIRED, "street": REQUIRED, "flat": None},
    "Card": {"kind": "card", "holder": REQUIRED},
    "Voucher": {"kind": "voucher", "holder": REQUIRED},
    "Line": {"sku": REQUIRED, "quantity": 1, "due": None, "parts": [], "payment": None},
    "Order": {"kind": "order", "sku": REQUIRED, "place": None, "lines": [], "stops": [], "named": {}, "boxes": []},
}
"""Each class's fields with their defaults. `kind` is a tag. Old documents have `article` in place of `sku`."""
HOLDS = {
    "parts": ["Part"],
    "payment": ["Card", "Voucher"],
    "place": ["Region", "Address"],
    "lines": ["Line"],
    "stops": ["Region", "Address"],
    "named": ["Line"],
    "boxes": ["Part"],
}
"""The classes that a field holds, directly or in collections."""


class Refused(Exception): ...


@dataclass
class Thing:
    class_name: str
    fields: dict


def expected_document(order, stored):
    stored = migrated(stored)
    kept = undeclared("Order", stored)
    if not fits("Order", stored):
        if has_values(kept):
            raise Refused
        kept = {}
    return kept | merge_fields(order, stored)


def merge_fields(thing, stored):
    return {name: merge(value, stored.get(name), name) for name, value in thing.fields.items()}


def merge(value, stored, field):
    if isinstance(value, list) and isinstance(stored, list):
        return merge_list(value, stored, field)
    if isinstance(value, dict) and isinstance(stored, dict):
        return {key: merge(entry, stored.get(key), field) for key, entry in value.items()}
    if not isinstance(value, Thing) or not isinstance(stored, dict) or class_of(stored, field) != value.class_name:
        return as_json(value)

    kept = undeclared(value.class_name, stored)
    if read(stored, field) != value:
        if has_values(kept):
            raise Refused
        kept = {}
    return kept | merge_fields(value, stored)


def merge_list(items, stored, field):
    left_over = list(stored)
    result = []
    unchanged = []
    changed = []
    for item in items:
        origin = next((old for old in left_over if read(old, field) == item), None)
        if origin is None:
            changed.append(item)
        else:
            left_over.remove(origin)
            unchanged.append(item)
        result.append(merge(item, origin, field))

    for gone in left_over:
        for item in changed:
            if set(models_in(item)) & set(models_with_values_in(gone, field)):
                raise Refused

        if (item := read(gone, field)) in unchanged:
            for lookalike in [old for old in stored if read(old, field) == item]:
                if without_nulls(merge(item, lookalike, field)) != without_nulls(merge(item, gone, field)):
                    raise Refused
    return result


def read(stored, field):
    """Return what the classes make of a stored value."""
    if isinstance(stored, list):
        return [read(item, field) for item in stored]
    if not isinstance(stored, dict):
        return stored.replace("+00:00", "Z") if field == "due" and stored else stored

    name = class_of(stored, field)
    return Thing(name, {key: read(stored.get(key, default), key) for key, default in CLASSES[name].items()})


def class_of(stored, field):
    fitting = [name for name in HOLDS[field] if fits(name, stored)]
    return max(fitting, key=lambda name: len(stored.keys() & CLASSES[name].keys()))


def fits(class_name, stored):
    fields = CLASSES[class_name]
    has_required = all(name in stored for name, default in fields.items() if default is REQUIRED)
    return has_required and ("kind" not in fields or stored.get("kind", fields["kind"]) == fields["kind"])


def migrated(stored):
    if isinstance(stored, dict):
        return {"sku" if name == "article" else name: migrated(value) for name, value in stored.items()}
    return [migrated(item) for item in stored] if isinstance(stored, list) else stored


def models_in(value, path=()):
    if isinstance(value, list):
        for item in value:
            yield from models_in(item, path)
    elif isinstance(value, Thing):
        yield (*path, value.class_name)
        for name, member in value.fields.items():
            yield from models_in(member, (*path, value.class_name, name))


def models_with_values_in(stored, field, path=()):
    if isinstance(stored, list):
        for item in stored:
            yield from models_with_values_in(item, field, path)
    elif isinstance(stored, dict):
        class_name = class_of(stored, field)
        if has_values(undeclared(class_name, stored)):
            yield (*path, class_name)
        for name in CLASSES[class_name]:
            yield from models_with_values_in(stored.get(name), name, (*path, class_name, name))


def undeclared(class_name, stored):
    return {name: value for name, value in stored.items() if name not in CLASSES[class_name]}


def has_values(fields):
    return any(value is not None for value in fields.values())


def as_json(value):
    if isinstance(value, Thing):
        return as_json(value.fields)
    if isinstance(value, dict):
        return {name: as_json(member) for name, member in value.items()}
    return [as_json(item) for item in value] if isinstance(value, list) else value


def without_nulls(value):
    if isinstance(value, dict):
        return {name: without_nulls(member) for name, member in value.items() if member is not None}
    return [without_nulls(item) for item in value] if isinstance(value, list) else value
