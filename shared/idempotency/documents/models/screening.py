"""Shows from the JSON alone that a write drops no stored field, which is true of nearly every write.

A document can hold thousands of objects. So the items of a list are examined together, by built-in functions that loop
in C, and the number of Python calls does not grow with the list.
"""

from collections import defaultdict, deque
from itertools import chain, compress
from operator import itemgetter, le, ne
from typing import Any

_CONTAINERS = frozenset({dict, list})


def may_drop_fields(stored: Any, written: Any) -> bool:
    """Return False if the names in `written` show that `stored` has no undeclared field at any depth."""
    if type(stored) not in _CONTAINERS or type(written) not in _CONTAINERS:
        return False
    if type(stored) is not type(written):
        return True

    if isinstance(stored, list):
        if not _have_further_names(differing_items(stored, written), written):
            return False
        # The items of a union have different names, but each may only have gained fields.
        return not are_contained(stored, written[: len(stored)])

    if not stored.keys() <= written.keys():
        return True
    names = [name for name, member in stored.items() if member != written[name]]
    old = [stored[name] for name in names]
    new = [written[name] for name in names]
    if len(old) > 1 and set(map(type, old)) == {dict} and not _have_further_names(old, new):
        return False  # These are alike, as the values of a `dict[str, Line]` are.
    return any(map(may_drop_fields, old, new))


def differing_items(stored: list[Any], written: list[Any]) -> list[Any]:
    """Return the stored items that are not written again at the same index."""
    return [*compress(stored, map(ne, stored, written)), *stored[len(written) :]]


def are_contained(parts: list[Any], wholes: list[Any]) -> bool:
    """Return whether each object of one list has only fields and values that its counterpart in another list has."""
    if len(parts) != len(wholes) or set(map(type, chain(parts, wholes))) != {dict}:
        return False
    return all(map(le, map(dict.items, parts), map(dict.items, wholes)))


def _have_further_names(stored: list[Any], written: list[Any]) -> bool:
    """Compare all the stored values of one position with all the written ones."""
    stored_kinds = _CONTAINERS.intersection(map(type, stored))
    written_kinds = _CONTAINERS.intersection(map(type, written)) if stored_kinds else stored_kinds
    if not written_kinds:
        return False
    if len(stored_kinds | written_kinds) > 1:
        return True  # A validator may have turned an object into a list.

    if list in stored_kinds:
        stored_items = list(chain.from_iterable(_of_type(list, stored)))
        return _have_further_names(stored_items, list(chain.from_iterable(_of_type(list, written))))

    stored_objects = _of_type(dict, stored)
    written_objects = _of_type(dict, written)
    names = set().union(*stored_objects)
    if not _all_have(names, written_objects):
        return True
    if _CONTAINERS.isdisjoint(map(type, chain.from_iterable(map(dict.values, stored_objects)))):
        return False

    written_members = _containers_by_name(written_objects)
    return any(
        _have_further_names(members, written_members[name])
        for name, members in _containers_by_name(stored_objects).items()
    )


def _all_have(names: set[str], objects: list[dict[str, Any]]) -> bool:
    try:
        if names:
            deque(map(itemgetter(*names), objects), maxlen=0)
    except KeyError:
        return False
    return True


def _of_type(kind: type, values: list[Any]) -> list[Any]:
    return [value for value in values if type(value) is kind]


def _containers_by_name(objects: list[dict[str, Any]]) -> dict[str, list[Any]]:
    containers: dict[str, list[Any]] = defaultdict(list)
    for members in objects:
        for name in members:
            if type(members[name]) in _CONTAINERS:
                containers[name] += (members[name],)
    return containers
