"""Records which values the objects in a document hold, so that a later change can be found.

A document can have thousands of objects, and few documents ever change. So the objects of one type and depth are read
together, into flat lists. Their fields are separated again only if something has changed.

No value of the app is compared or converted here.
"""

from collections.abc import Callable, Iterator
from dataclasses import fields, is_dataclass
from functools import lru_cache, partial
from itertools import batched, islice
from operator import attrgetter, is_
from typing import Any

from ..storage.flattening import items_of, values_of
from ..storage.serialization import SCALARS

_MAX_LEVELS = 128
"""No store accepts more."""
_JSON_CONTAINERS = frozenset({dict, list})
_attributes_of = attrgetter("__dict__")

type Fields = dict[Any, Any]
"""An object's fields by name, or its items by index."""
type _Contents = tuple[list[int], list[Any] | None, list[Any]]
"""The size of each object, and the names and values of all of them, in order. The items of arrays have no names."""
type _Reader = Callable[[list[Any]], _Contents]
type _Group = tuple[type, list[Any], _Contents]
"""A type, some objects of that type, and their contents."""


class Snapshot:
    """A document and the objects inside it, each with its fields or items as they were written."""

    __slots__ = ("_groups", "document")

    def __init__(self, document: object) -> None:
        """`to_json` must have accepted the document."""
        self.document = document
        self._groups: list[_Group] = []

        level: dict[type, list[Any]] = {type(document): [document]}
        seen: set[int] = set()
        may_contain_itself = False
        for _ in range(_MAX_LEVELS + 1):
            # `to_json` has followed every dict and list to its end. But a model's serializer can leave out a field.
            may_contain_itself = may_contain_itself or not level.keys() <= _JSON_CONTAINERS

            values: list[Any] = []
            for kind, objects in level.items():
                values += self._record(kind, _unseen(objects, seen) if may_contain_itself else objects)

            level = _objects_by_type(values)
            if not level:
                break

    def _record(self, kind: type, objects: list[Any]) -> list[Any]:
        """Keep the contents of these objects, and return their values."""
        _, _, values = contents = _read(kind, objects)
        if objects:
            self._groups.append((kind, objects, contents))
        return values

    def is_untouched(self) -> bool:
        """Whether every field still holds the very object that it held at the write."""
        for kind, objects, (sizes, names, values) in self._groups:
            if {*map(type, objects)} != {kind}:
                return False
            sizes_now, names_now, values_now = _read(kind, objects)
            if sizes_now != sizes or names_now != names or not all(map(is_, values_now, values)):
                return False
        return True

    def written(self) -> dict[int, Fields]:
        """Return the fields that each object had at the write, by its `id()`."""
        written: dict[int, Fields] = {}
        for _, objects, contents in self._groups:
            written.update(zip(map(id, objects), _separated(contents), strict=True))
        return written


def fields_of(value: object) -> Fields:
    """Return the fields that an object has now, in the form of `Snapshot.written`."""
    [found] = _separated(_read(type(value), [value]))
    return found


def _objects_by_type(values: list[Any]) -> dict[type, list[Any]]:
    """Group the values that have fields or items."""
    kinds = filter(_reader_for, {*map(type, values)} - SCALARS)
    return {kind: [value for value in values if type(value) is kind] for kind in kinds}


def _unseen(objects: list[Any], seen: set[int]) -> list[Any]:
    """Return each object once, unless its `id()` is in `seen`. Add those ids to `seen`."""
    unseen = {key: value for value in objects if (key := id(value)) not in seen}
    seen.update(unseen)
    return [*unseen.values()]


def _separated(contents: _Contents) -> Iterator[Fields]:
    sizes, names, values = contents
    if names is None:
        items = iter(values)
        return (dict(enumerate(islice(items, size))) for size in sizes)

    pairs = zip(names, values, strict=True)
    return (dict(islice(pairs, size)) for size in sizes)


def _read(kind: type, objects: list[Any]) -> _Contents:
    reader = _reader_for(kind)
    return reader(objects) if reader else ([0] * len(objects), [], [])


def _new_reader(kind: type) -> _Reader | None:
    """Return a function that reads the fields or items of such objects, or None if they have none."""
    if kind is dict:
        return _read_dicts
    if kind is list or kind is tuple:
        return _read_arrays

    # A subclass may define its own length, order or operators.
    if issubclass(kind, dict):
        return lambda objects: _read_dicts([*map(dict, objects)])
    if issubclass(kind, list | tuple):
        return lambda objects: _read_arrays([*map(list, objects)])
    if issubclass(kind, set):
        return lambda objects: _read_dicts([*map(dict.fromkeys, objects)])

    names = _declared_fields(kind)
    return partial(_read_models, names) if names else None


_reader_for: Callable[[type], _Reader | None] = lru_cache(maxsize=256)(_new_reader)


def _read_dicts(dicts: list[Any]) -> _Contents:
    return [*map(len, dicts)], items_of(dicts), values_of(dicts)


def _read_arrays(arrays: list[Any]) -> _Contents:
    return [*map(len, arrays)], None, items_of(arrays)


def _read_models(names: list[str], models: list[Any]) -> _Contents:
    """Read pydantic models or dataclasses."""
    # Reading a deprecated field of a model as an attribute would warn.
    try:
        values = [attributes[name] for attributes in map(_attributes_of, models) for name in names]
    except (AttributeError, KeyError):
        values = [_field_of(model, name) for model in models for name in names]

    # A pydantic model keeps its undeclared fields apart.
    extras = [getattr(model, "__pydantic_extra__", None) for model in models]
    if not any(extras):
        return [len(names)] * len(models), names * len(models), values

    declared = (dict(zip(names, row, strict=True)) for row in batched(values, len(names)))
    return _read_dicts(
        [own | extra if type(extra) is dict else own for own, extra in zip(declared, extras, strict=True)]
    )


def _field_of(model: object, name: str) -> object:
    """Return a field that may be in a slot, or have no value."""
    attributes = getattr(model, "__dict__", {})
    return attributes[name] if name in attributes else getattr(model, name, None)


def _declared_fields(kind: type) -> list[str]:
    """Return the names of the fields that are written."""
    if is_dataclass(kind):
        return [field.name for field in fields(kind)]
    return [name for name, field in getattr(kind, "model_fields", {}).items() if not field.exclude]
