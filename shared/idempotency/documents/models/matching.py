"""Finds the stored value that a written one is an unchanged copy of."""

from collections import defaultdict
from collections.abc import Hashable, Iterator
from typing import Any, NamedTuple

from ...storage.serialization import to_json
from ...storage.store import Body
from .readings import Ignored, Reading, Slot

type _Key = tuple[type | None, Ignored, Hashable]
"""An item's class if it is a model, the fields that are not compared, and the values of the others."""


class Matches(NamedTuple):
    origins: dict[int, int]
    """The stored index of each unchanged item, by its position in the written list."""
    lookalikes: dict[int, list[int]]
    """The indexes of each group of stored items that read the same, by the position of one item that matches them."""


def is_unchanged(model: object, written: Body, reading: Reading, slot: Slot) -> bool:
    if written == reading.as_written:
        return True
    ignored = slot.ignored_for(reading.fields)
    return slot.key(reading.as_written, ignored) in _keys_of(model, written, ignored, slot)


def match_items(items: list[Any], written: list[Any], stored: list[Any], slot: Slot) -> Matches:
    """Match each unchanged item with the first stored item that reads the same and is still free."""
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
            keys = ((kind, ignored, values) for values in _keys_of(items[position], written[position], ignored, slot))
            key = next((key for key in keys if key in groups), None)
            if key and (origin := next((index for index in waiting[key] if index not in taken), None)) is not None:
                origins[position] = origin
                taken.add(origin)
                first_matches.setdefault(key, position)

    return Matches(origins, {position: groups[key] for key, position in first_matches.items()})


def _grouped(stored: list[Any], slot: Slot, *, has_plain_items: bool) -> dict[_Key, list[int]]:
    """Return the indexes of the stored items by their readings. An item that fits two classes is listed twice."""
    groups: dict[_Key, list[int]] = defaultdict(list)
    for index, item in enumerate(stored):
        for reading in slot.readings(item):
            ignored = slot.ignored_for(reading.fields)
            kind = None if reading.model_class.is_dict else reading.model_class.kind
            groups[kind, ignored, slot.key(reading.as_written, ignored)].append(index)
        if has_plain_items:
            ignored = slot.ignored_for(item)
            groups[None, ignored, slot.key(slot.as_plain_value(item), ignored)].append(index)
    return groups


def _keys_of(value: object, written: Any, ignored: Ignored, slot: Slot) -> Iterator[Hashable]:
    """Yield the key of a value's JSON in the document, and then of its own JSON.

    The two differ if the partition key lies inside the value, or if an outer model changes how the value is written.
    """
    yield slot.key(written, ignored)
    if (own := to_json(value)) != written:
        yield slot.key(own, ignored)
