"""Finds the stored value that a written one is an unchanged copy of."""

from collections import defaultdict
from collections.abc import Hashable, Iterator
from typing import Any

from ...database.serialization import SCALARS, to_json
from ...database.store import Body
from .readings import Reading, Slot

type _Ignored = frozenset[Slot]
"""The fields that a comparison leaves out, because a stored value lacks them and their defaults are generated."""
type _Key = tuple[type | None, _Ignored, Hashable]
"""An item's class if it is a model, the fields that are not compared, and the values of the others."""


def is_unchanged(model: object, written: Body, reading: Reading, slot: Slot) -> bool:
    if written == reading.as_written:
        return True
    ignored = frozenset(_absent_generated_fields(reading.fields, slot))
    return _hashable(reading.as_written, ignored, slot) in _forms_of(model, written, ignored, slot)


def match_items(
    items: list[Any], written: list[Any], stored: list[Any], slot: Slot
) -> tuple[dict[int, int], dict[int, list[int]]]:
    """Match each unchanged item with the first stored item that reads the same and is still free.

    Return the stored index of each unchanged item by its position, and the indexes of each group of stored items that
    read the same by the position of one item that matches them.
    """
    kinds = [type(item) if type(item) in slot.classes else None for item in items]
    groups = _grouped(stored, slot, has_plain_items=None in kinds)
    waiting = {key: iter(indexes) for key, indexes in groups.items()}

    origins: dict[int, int] = {}
    taken: set[int] = set()
    first_matches: dict[_Key, int] = {}
    # A stored item that has its generated id is matched before one that would fit any id.
    for ignored in sorted(dict.fromkeys(ignored for _, ignored, _ in groups), key=len):
        for position, kind in enumerate(kinds):
            if position in origins:
                continue
            keys = ((kind, ignored, form) for form in _forms_of(items[position], written[position], ignored, slot))
            key = next((key for key in keys if key in groups), None)
            if key and (origin := next((index for index in waiting[key] if index not in taken), None)) is not None:
                origins[position] = origin
                taken.add(origin)
                first_matches.setdefault(key, position)

    return origins, {position: groups[key] for key, position in first_matches.items()}


def _grouped(stored: list[Any], slot: Slot, *, has_plain_items: bool) -> dict[_Key, list[int]]:
    """Return the indexes of the stored items by their readings. An item that fits two classes is listed twice."""
    groups: dict[_Key, list[int]] = defaultdict(list)
    for index, item in enumerate(stored):
        for reading in slot.readings(item):
            kind = None if reading.model_class.is_dict else reading.model_class.kind
            ignored = frozenset(_absent_generated_fields(reading.fields, slot))
            groups[kind, ignored, _hashable(reading.as_written, ignored, slot)].append(index)
        if has_plain_items:
            ignored = frozenset(_absent_generated_fields(item, slot))
            groups[None, ignored, _hashable(slot.as_plain_value(item), ignored, slot)].append(index)
    return groups


def _absent_generated_fields(stored: object, slot: Slot) -> Iterator[Slot]:
    if isinstance(stored, list):
        for item in stored:
            yield from _absent_generated_fields(item, slot.child())
    elif isinstance(stored, dict):
        for field in slot.fields:
            if field.is_generated and field.name_in(stored) is None:
                yield slot.child(field.name)
        for name, member in stored.items():
            if isinstance(member, dict | list):
                yield from _absent_generated_fields(member, slot.child(name))


def _forms_of(value: object, written: Any, ignored: _Ignored, slot: Slot) -> Iterator[Hashable]:
    """Yield the hashable form of a value's JSON in the document, and then of its own JSON.

    The two differ if the partition key lies inside the value, or if an outer model changes how the value is written.
    """
    yield _hashable(written, ignored, slot)
    if (own := to_json(value)) != written:
        yield _hashable(own, ignored, slot)


def _hashable(written: Any, ignored: _Ignored, slot: Slot) -> Hashable:
    """Return a hashable value that is equal for JSON values that are equal, apart from the ignored fields."""
    if isinstance(written, list):
        return tuple([_hashable(item, ignored, slot.child()) for item in written])
    if not isinstance(written, dict):
        return written if isinstance(written, Hashable) else repr(written)

    members = [
        (name, member if type(member) in SCALARS else _hashable(member, ignored, slot.child(name)))
        for name, member in written.items()
        if not (ignored and slot.child(name) in ignored)
    ]
    return frozenset(members)
