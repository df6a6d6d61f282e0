"""Records which values the objects in a document hold, so that a later change can be found.

A document can have thousands of objects, and few documents ever change. So the objects of one type and depth are read
together, into flat lists. Their fields are separated again only if something has changed.

No value of the app is compared or converted here.
"""

from collections.abc import Callable, Iterable, Iterator
from dataclasses import fields, is_dataclass
from functools import lru_cache, partial
from itertools import batched, islice
from operator import attrgetter, is_
from typing import Any

from ..database.flattening import items_of
from ..database.serialization import SCALARS

_MAX_LEVELS = 128
"""No store accepts more."""
_JSON_CONTAINERS = frozenset({dict, list})
_attributes_of = attrgetter("__dict__")

type Fields = dict[Any, Any]
"""An object's fields by name, or its items by index."""
type _Contents = tuple[list[int], list[Any] | None, list[Any]]
"""The size of each object, and the names and values of all of them, in order. The items of arrays have no names."""
type _Reader = Callable[[list[Any]], _Contents]
type _Group = tuple[type, list[Any], _Reader, _Contents]
"""A type, some objects of that type, their reader, and what it returned at the write."""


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

            parts: list[Any] = []
            for kind, found in level.items():
                if objects := _unseen(found, seen) if may_contain_itself else found:
                    read = _reader_for(kind) or _read_nothing
                    _, _, values = contents = read(objects)
                    self._groups.append((kind, objects, read, contents))
                    parts += values

            level = _objects_by_type(parts)
            if not level:
                break

    def is_untouched(self) -> bool:
        """Whether every field still holds the very object that it held at the write."""
        for kind, objects, read, (sizes, names, values) in self._groups:
            if {*map(type, objects)} != {kind}:
                return False
            sizes_now, names_now, values_now = read(objects)
            if sizes_now != sizes or names_now != names or not all(map(is_, values_now, values)):
                return False
        return True

    def written(self) -> dict[int, Fields]:
        """Return the fields that each object had at the write, by its `id()`."""
        written: dict[int, Fields] = {}
        for _, objects, _, contents in self._groups:
            written.update(zip(map(id, objects), _separated(contents), strict=True))
        return written


def fields_of(value: object) -> Fields:
    """Return the fields that an object has now, in the form of `Snapshot.written`."""
    read = _reader_for(type(value)) or _read_nothing
    [found] = _separated(read([value]))
    return found


def _objects_by_type(values: list[Any]) -> dict[type, list[Any]]:
    """Group the values that have fields or items."""
    groups: dict[type, list[Any]] = {}
    for value in values:
        kind = type(value)
        if kind in SCALARS:
            continue
        if kind in groups:
            groups[kind].append(value)
        elif _reader_for(kind):
            groups[kind] = [value]
    return groups


def _unseen(objects: list[Any], seen: set[int]) -> list[Any]:
    """Return each object once, unless its `id()` is in `seen`. Add those ids to `seen`."""
    unseen = []
    for value in objects:
        if (key := id(value)) not in seen:
            seen.add(key)
            unseen.append(value)
    return unseen


def _separated(contents: _Contents) -> Iterator[Fields]:
    sizes, names, values = contents
    if names is None:
        items = iter(values)
        return (dict(enumerate(islice(items, size))) for size in sizes)

    pairs = zip(names, values, strict=True)
    return (dict(islice(pairs, size)) for size in sizes)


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


def _read_nothing(objects: list[Any]) -> _Contents:
    return [0] * len(objects), [], []


def _read_dicts(dicts: list[Any]) -> _Contents:
    sizes: list[int] = []
    names: list[Any] = []
    values: list[Any] = []
    for mapping in dicts:
        sizes.append(len(mapping))
        names += mapping
        values += mapping.values()
    return sizes, names, values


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

    return _with_extras(names, batched(values, len(names)), extras)


def _with_extras(declared: list[str], rows: Iterable[tuple[Any, ...]], extras: list[Any]) -> _Contents:
    """Let each model's undeclared fields follow its declared ones, whose values are in `rows`."""
    sizes: list[int] = []
    names: list[Any] = []
    values: list[Any] = []
    for row, extra in zip(rows, extras, strict=True):
        undeclared = extra if type(extra) is dict else {}
        sizes.append(len(row) + len(undeclared))
        names += declared
        names += undeclared
        values += row
        values += undeclared.values()
    return sizes, names, values


def _field_of(model: object, name: str) -> object:
    """Return a field that may be in a slot, or have no value."""
    attributes = getattr(model, "__dict__", {})
    return attributes[name] if name in attributes else getattr(model, name, None)


def _declared_fields(kind: type) -> list[str]:
    """Return the names of the fields that are written."""
    if is_dataclass(kind):
        return [field.name for field in fields(kind)]
    return [name for name, field in getattr(kind, "model_fields", {}).items() if not field.exclude]
