"""Reads message fields that are named in decorator options, such as `account_id` in `partition="account_id"`."""

import dataclasses
import weakref
from collections.abc import Callable, Mapping
from types import NoneType, UnionType
from typing import Annotated, Any, TypeAliasType, Union, get_args, get_origin, get_type_hints, is_typeddict

from pydantic import BaseModel

from ..idempotency import Delivery
from ..idempotency.serialization import to_json
from .errors import DeclarationError


@dataclasses.dataclass(slots=True)
class _Parsed:
    fields: dict[str, object]
    unused: list[object]
    """Holds the parsed message until it is passed to a handler, and is empty afterwards."""
    delivery: weakref.ref[Delivery]


class MessageReader:
    """Parses a body once, and uses the result both to read individual fields and to call the handler."""

    def __init__(self, parse: Callable[[Delivery], Any]) -> None:
        self._parse = parse
        self._paths: set[str] = set()
        self._parsed: dict[int, _Parsed] = {}

    def field(self, path: str) -> Callable[[Delivery], object]:
        """Return a function that reads a field by its dotted path. A missing field reads as None."""
        self._paths.add(path)
        return lambda delivery: self._read(delivery).fields[path]

    def parse(self, delivery: Delivery) -> Any:
        """Return the parsed message. Each call returns a different object, because a handler may modify it."""
        unused = self._read(delivery).unused if self._paths else None
        return unused.pop() if unused else self._parse(delivery)

    def _read(self, delivery: Delivery) -> _Parsed:
        key = id(delivery)
        if key not in self._parsed:
            message = self._parse(delivery)
            fields = {path: _value(message, path) for path in self._paths}
            self._parsed[key] = _Parsed(fields, [message], weakref.ref(delivery, lambda _: self._parsed.pop(key, None)))
        return self._parsed[key]


def _value(message: object, path: str) -> object:
    for name in path.split("."):
        if isinstance(message, str | int | float | list | None):
            return None
        message = message.get(name) if isinstance(message, Mapping) else getattr(message, name)
    return to_json(message)


def field_types(message_type: Any, path: str) -> list[Any]:
    """Return the possible types of the field at a dotted path.

    Raises `DeclarationError` if the field does not exist or has a default factory. A generated default could differ
    between copies of one message.
    """
    types = _alternatives(message_type)
    for name in path.split("."):
        types = [found for owner in types for found in _alternatives(_field_type(owner, name))]
    return types


def _alternatives(annotation: Any) -> list[Any]:
    if isinstance(annotation, TypeAliasType):
        return _alternatives(annotation.__value__)
    if get_origin(annotation) is Annotated:
        return _alternatives(get_args(annotation)[0])
    if get_origin(annotation) in (Union, UnionType):
        return [found for each in get_args(annotation) if each is not NoneType for found in _alternatives(each)]
    return [get_origin(annotation) or annotation]


def _field_type(owner: Any, name: str) -> Any:
    if owner in (str, bytes, int, float, bool, list, tuple):
        raise DeclarationError(f"{owner.__name__} has no field {name!r}. Use a model, or a function of the Delivery.")
    fields: dict[str, Any]
    if isinstance(owner, type) and issubclass(owner, BaseModel):
        fields = {key: field.annotation for key, field in owner.model_fields.items()}
        generated = [key for key, field in owner.model_fields.items() if field.default_factory]
    elif isinstance(owner, type) and dataclasses.is_dataclass(owner):
        fields = get_type_hints(owner)
        generated = [field.name for field in dataclasses.fields(owner) if callable(field.default_factory)]
    elif is_typeddict(owner):
        fields, generated = get_type_hints(owner), []
    else:
        return Any
    if name in generated:
        raise DeclarationError(
            f"{owner.__name__}.{name} has a default factory, so copies of one message could differ. Make it required."
        )
    if name not in fields and not isinstance(getattr(owner, name, None), property):
        raise DeclarationError(f"{owner.__name__} has no field {name!r}. Use one of: {', '.join(fields)}.")
    return fields.get(name, Any)
