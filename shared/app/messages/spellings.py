"""Finds a field that a body spells differently from its model, such as `feeCents` for `fee_cents`.

pydantic ignores the unknown name and gives the field its default, so the handler would get a wrong value.

The search visits only the parts of a body that can hold an optional field. It takes all values at one place together,
such as all lines of an order, so that one set operation clears them.
"""

from collections.abc import Iterable, Iterator
from contextlib import suppress
from functools import cached_property
from itertools import chain
from typing import Any

from pydantic_core import to_jsonable_python

from .core_schemas import CLASSES, Node, Schema, converts_input, fields_of, input_paths, unwrap

_ARRAYS = frozenset({"list", "set", "frozenset", "deque", "generator", "tuple"})
_MAX_NAME_LENGTH = 100
_EMPTY = (list, dict)
"""The default factories whose value is known without running the app's code."""


class Spellings:
    """Checks the JSON values at one place in a body against the types that the place can have."""

    def __init__(self, schema: Schema, nodes: Iterable[Node]) -> None:
        self._schema = schema
        self._nodes = list(nodes)

    @cached_property
    def has_optional_fields(self) -> bool:
        """Whether a field at or below this place is optional. If not, pydantic rejects every misspelling itself."""
        waiting = list(self._nodes)
        seen: set[int] = set()

        while waiting:
            node = waiting.pop()
            if id(node) in seen:
                continue
            if _has_fields(node) and any(map(_is_optional, fields_of(node).values())):
                return True
            seen.add(id(node))
            waiting += self._schema.children(node)
        return False

    def problem(self, values: list[Any]) -> str | None:
        """Describe a misspelt field in these values, or return None."""
        for shape in self._shapes:
            if problem := shape.problem(values):
                return problem if len(self._shapes) == 1 else self._problem_in_union(values)
        return None

    def _problem_in_union(self, values: list[Any]) -> str | None:
        """Describe a value that is misspelt for every member of the union that it fits."""
        for value in values:
            problems = [shape.problem([value]) for shape in self._shapes if shape.fits(value)]
            if problems and all(problems):
                return problems[0]
        return None

    @cached_property
    def _shapes(self) -> list["_Shape"]:
        """One for each member of a union. They are built on first use, because a type can contain itself."""
        return [shape for node in self._nodes for shape in _shapes_of(self._schema, node)]


class _Unchecked:
    """A value of any type, or one that the app's own validator receives first and may rename."""

    def fits(self, _value: object) -> bool:
        return True

    def problem(self, _values: list[Any]) -> str | None:
        return None


class _Collection:
    """An array, or an object whose names are not declared."""

    def __init__(self, kind: type, members: Spellings) -> None:
        self._kind = kind
        self._members = members

    def fits(self, value: object) -> bool:
        return type(value) is self._kind

    def problem(self, values: list[Any]) -> str | None:
        if not self._members.has_optional_fields:
            return None

        collections: list[Any] = [value for value in values if type(value) is self._kind]
        if self._kind is dict:
            collections = [collection.values() for collection in collections]

        members = list(chain.from_iterable(collections))
        return self._members.problem(members) if members else None


class _Field:
    """A field of a class, with the names under which pydantic looks for it."""

    def __init__(self, schema: Schema, name: str, node: Node, config: Node) -> None:
        self.name = name
        self.is_optional = _is_optional(node)
        self._node: Node = node["schema"]
        self.paths = input_paths(name, node, config)
        self.json_names = {str(path[0]) for path in self.paths}
        self.below = Spellings(schema, [node["schema"]])

        value = node["schema"]["schema"] if node["schema"]["type"] == "default" else node["schema"]
        self._tags = [getattr(tag, "value", tag) for tag in value["expected"]] if value["type"] == "literal" else None

    def fits(self, content: dict[str, Any]) -> bool:
        """Whether the object has this field if it is required, and with an allowed value if it is a `Literal`."""
        if self.json_names.isdisjoint(content):
            return self.is_optional
        return self._tags is None or all(value in self._tags for value in self.values_in([content]))

    def misses(self, spelling: str, content: dict[str, Any]) -> bool:
        """Whether the object has a value under this spelling, and the field would get another one."""
        return spelling in content and self.json_names.isdisjoint(content) and content[spelling] not in self._defaults

    @cached_property
    def _defaults(self) -> list[object]:
        """The forms in which a body can hold the field's default, if that is known."""
        if self._node.get("default_factory") in _EMPTY:
            return [self._node["default_factory"]()]
        with suppress(KeyError, ValueError):
            return [to_jsonable_python(self._node["default"]), self._node["default"]]
        return []

    def values_in(self, objects: list[dict[str, Any]]) -> list[Any]:
        found = []
        for path in self.paths:
            values: list[Any] = objects
            for step in path:
                values = [value[step] for value in values if _has(value, step)]
            found += values
        return found


class _Class:
    """A model, dataclass or `TypedDict`."""

    def __init__(self, schema: Schema, node: Node) -> None:
        config = node.get("config", {})
        self._fields = [_Field(schema, name, field, config) for name, field in fields_of(node).items()]
        self._nested = [field for field in self._fields if field.below.has_optional_fields]
        self._known = {name for field in self._fields for name in field.json_names}
        self._optional = {
            _plain(name): field
            for field in self._fields
            if field.is_optional
            for name in (field.name, *field.json_names)
        }

    def fits(self, value: object) -> bool:
        return type(value) is dict and all(field.fits(value) for field in self._fields)

    def problem(self, values: list[Any]) -> str | None:
        objects = [value for value in values if type(value) is dict]
        if self._optional and not self._known.issuperset(chain.from_iterable(objects)):
            for name in sorted(set().union(*objects) - self._known):
                field = self._optional.get(_plain(name))
                if field and any(field.misses(name, content) for content in objects):
                    return _describe(field, name)

        for field in self._nested:
            below = field.values_in(objects)
            if below and (problem := field.below.problem(below)):
                return problem
        return None


type _Shape = _Unchecked | _Collection | _Class


def _shapes_of(schema: Schema, node: Node) -> Iterator[_Shape]:
    """Yield the shape of each type that the node allows, apart from scalars."""
    kind = node.get("type")
    if kind == "any" or any(map(converts_input, unwrap(node) if kind in CLASSES else [node])):
        yield _Unchecked()
    elif _has_fields(node):
        yield _Class(schema, node)
    elif kind in _ARRAYS:
        yield _Collection(list, Spellings(schema, schema.children(node)))
    elif kind == "dict":
        yield _Collection(dict, Spellings(schema, [node["values_schema"]] if "values_schema" in node else []))
    else:
        for child in schema.children(node):
            yield from _shapes_of(schema, child)


def _has_fields(node: Node) -> bool:
    return node.get("type") in CLASSES and not node.get("root_model")


def _is_optional(field: Node) -> bool:
    return field["schema"]["type"] == "default" or field.get("required") is False


def _has(value: object, step: str | int) -> bool:
    if type(value) is dict:
        return step in value
    return type(value) is list and isinstance(step, int) and -len(value) <= step < len(value)


def _plain(name: str) -> str:
    """Drop the case and the separators. A leading underscore stays, as it marks another field, such as `_links`."""
    words = name.lstrip("_")
    return name.removesuffix(words) + words.replace("_", "").replace("-", "").lower()


def _describe(field: _Field, spelling: str) -> str:
    """The spelling reveals nothing of the message, because it has the letters of a declared name."""
    spelling = spelling[:_MAX_NAME_LENGTH]
    return (
        f"{field.paths[0][0]}: The field is missing, but the body has {spelling}. "
        f"Correct the name, or declare {spelling} in the model as an alias or a field of its own."
    )
