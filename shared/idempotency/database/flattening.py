"""Joins the members of many lists or dicts, so that one call of Python's C code can examine all of them.

A document can have thousands of small objects, and a Python call for each would take most of a message's CPU time.
"""

from collections.abc import Iterable, Sequence
from functools import reduce
from operator import iadd
from typing import Any

_MANY = 8
"""Fewer objects are examined faster one by one."""


def are_many_dicts(items: Sequence[Any]) -> bool:
    """Return whether all items have the exact type `dict`, and are enough to be worth examining together."""
    return len(items) >= _MANY and type(items[0]) is dict and {*map(type, items)} == {dict}


def items_of(collections: Iterable[Iterable[Any]]) -> list[Any]:
    """Return the items of all collections in one list. The items of a dict are its keys."""
    return reduce(iadd, collections, [])  # `chain` takes up to twice as long


def values_of(dicts: Iterable[dict[Any, Any]]) -> list[Any]:
    """Return the values of all dicts in one list."""
    return items_of(map(dict.values, dicts))
