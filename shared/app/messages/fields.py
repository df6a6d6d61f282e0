"""Reads message fields that are named in decorator options, such as `account_id` in `partition="account_id"`."""

import dataclasses
import typing
from collections.abc import Callable, Mapping, Sequence
from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network
from pathlib import PurePath
from types import NoneType, UnionType
from typing import Annotated, Any, TypeAliasType, Union, get_args, get_origin, get_type_hints, is_typeddict

from pydantic import AnyUrl, BaseModel, Secret, SecretBytes, SecretStr
from pydantic.fields import FieldInfo

from ...idempotency import Delivery
from ...idempotency.database.serialization import to_json
from ..errors import DeclarationError

SECRETS = (Secret, SecretStr, SecretBytes)
_WITHOUT_FIELDS = (str, int, float, list, NoneType)
_WRAPPERS = (Annotated, typing.Required, typing.NotRequired, getattr(typing, "ReadOnly", Annotated))  # new in 3.13


@dataclasses.dataclass(slots=True)
class _Parsed:
    fields: dict[str, object]
    unused: list[object]
    """Holds the parsed message until it is passed to a handler, and is empty afterwards."""


class MessageReader:
    """Parses a body once, and uses the result both to read individual fields and to call the handler."""

    def __init__(self, parse: Callable[[Delivery], Any]) -> None:
        self._parse = parse
        self._paths: dict[str, Callable[[bytes], Any] | None] = {}

    def field(self, path: str, parse_body: Callable[[bytes], Any] | None = None) -> Callable[[Delivery], object]:
        """Return a function that reads a field by its dotted path. A missing field reads as None.

        With `parse_body`, the field is taken from that function's result instead of the handler's message.
        """
        self._paths[path] = parse_body
        return lambda delivery: self._read(delivery).fields[path]

    def parse(self, delivery: Delivery) -> Any:
        """Return the parsed message. Each call returns a different object, because a handler may modify it."""
        unused = self._read(delivery).unused if self._paths else None
        return unused.pop() if unused else self._parse(delivery)

    def copy_with_fields(self, delivery: Delivery, message: object) -> Delivery:
        """Return a copy of a delivery whose fields are read from `message`. `parse` still parses the copy's body."""
        copy = dataclasses.replace(delivery)
        self._remember(copy, {path: _value(message, path) for path in self._paths}, [])
        return copy

    def copy_if_read_differently(self, parse_body: Callable[[bytes], Any], delivery: Delivery) -> Delivery | None:
        """Return a copy of a delivery whose fields are read with `parse_body`, or None if they have the same values."""
        if not self._paths:
            return None
        copy = self.copy_with_fields(delivery, parse_body(delivery.body))
        return None if self._read(copy).fields == self._read(delivery).fields else copy

    def _read(self, delivery: Delivery) -> _Parsed:
        if (parsed := _parsed_from(delivery).get(self)) is not None:
            return parsed
        message = self._parse(delivery)
        fields = {path: _value(own(delivery.body) if own else message, path) for path, own in self._paths.items()}
        return self._remember(delivery, fields, [message])

    def _remember(self, delivery: Delivery, fields: dict[str, object], unused: list[object]) -> _Parsed:
        """Keep the result in the delivery itself, which the readers of several handlers may share."""
        parsed = _Parsed(fields, unused)
        object.__setattr__(delivery, "_parsed", _parsed_from(delivery) | {self: parsed})
        return parsed


def _parsed_from(delivery: Delivery) -> dict[MessageReader, _Parsed]:
    return getattr(delivery, "_parsed", {})


def _value(message: object, path: str) -> object:
    for name in path.split("."):
        if isinstance(message, _WITHOUT_FIELDS):
            return None
        message = message.get(name) if isinstance(message, Mapping) else getattr(message, name)
    return key_value(message)


def key_value(value: object) -> object:
    """Convert a field's value to the form that keys are made of. Stored keys depend on it, so it must never change."""
    if type(value) in (str, int):
        return value
    match value:
        case list() | tuple():
            return [key_value(item) for item in value]
        case BaseModel():
            return value.model_dump(mode="json", by_alias=True)
        case IPv6Address(ipv4_mapped=IPv4Address() as mapped) if type(value) is IPv6Address:
            return f"::ffff:{mapped}"  # `str` gives another form before Python 3.13
        case AnyUrl() | IPv4Address() | IPv6Address() | IPv4Network() | IPv6Network():
            return str(value)
        case PurePath():
            return value.as_posix()
    return value if isinstance(value, SECRETS) else to_json(value)


@dataclasses.dataclass(frozen=True, slots=True)
class FieldType:
    """One of the types that a field can have."""

    annotation: Any
    is_converted: bool = False
    """Whether a validator may replace the value with one of another type."""
    is_generated: bool = False
    """Whether pydantic generates a value for a message that omits the field."""

    def inner(self, annotation: Any, metadata: Sequence[object] = (), *, is_converted: bool = False) -> "FieldType":
        """Return a type that is part of this one, such as that of a field."""
        is_generated = any(isinstance(each, FieldInfo) and each.default_factory for each in metadata)
        is_converted = is_converted or any(map(is_hook, metadata))
        return FieldType(annotation, self.is_converted or is_converted, self.is_generated or is_generated)


def is_hook(metadata: object) -> bool:
    """Return whether an argument of `Annotated` runs the app's own code, as a validator does."""
    return hasattr(metadata, "__get_pydantic_core_schema__") and type(metadata).__module__ != "pydantic.types"


def field_types(message_type: Any, path: str) -> list[Any]:
    """Return the possible types of the field at a dotted path, without their type arguments.

    Raises `DeclarationError` if the field does not exist.
    """
    return [get_origin(each.annotation) or each.annotation for each in declared_types(message_type, path)]


def declared_types(message_type: Any, path: str) -> list[FieldType]:
    """Like `field_types`, but return all that is known about each type."""
    types = alternatives(FieldType(message_type))
    for name in path.split("."):
        types = [found for owner in types for found in alternatives(_field_type(owner, name))]
    return types


def alternatives(field: FieldType) -> list[FieldType]:
    """Return the members of a union, except None. Aliases and wrappers such as `Annotated` are removed."""
    origin, arguments = get_origin(field.annotation), get_args(field.annotation)
    if isinstance(field.annotation, TypeAliasType):
        return alternatives(field.inner(field.annotation.__value__))
    if origin in _WRAPPERS:
        return alternatives(field.inner(arguments[0], arguments[1:]))
    if origin in (Union, UnionType):
        return [found for each in arguments if each is not NoneType for found in alternatives(field.inner(each))]
    return [field]


def _field_type(parent: FieldType, name: str) -> FieldType:
    owner = get_origin(parent.annotation) or parent.annotation
    if owner in (str, bytes, int, float, bool, list, tuple):
        raise DeclarationError(f"{owner.__name__} has no field {name!r}. Use a model, or a function of the Delivery.")
    fields: dict[str, Any]
    metadata: list[object] = []
    if isinstance(owner, type) and issubclass(owner, BaseModel):
        fields = {key: field.annotation for key, field in owner.model_fields.items()}
        generated = [key for key, field in owner.model_fields.items() if field.default_factory]
        metadata = owner.model_fields[name].metadata if name in fields else []
    elif isinstance(owner, type) and dataclasses.is_dataclass(owner):
        fields = get_type_hints(owner, include_extras=True)
        generated = [field.name for field in dataclasses.fields(owner) if callable(field.default_factory)]
        metadata = [field.default for field in dataclasses.fields(owner) if field.name == name]
    elif is_typeddict(owner):
        fields, generated = get_type_hints(owner, include_extras=True), []
    else:
        return parent.inner(Any)
    if name in generated:
        raise DeclarationError(
            f"{owner.__name__}.{name} has a default factory, so copies of one message could differ. Make it required."
        )
    if name not in fields and not isinstance(getattr(owner, name, None), property):
        raise DeclarationError(f"{owner.__name__} has no field {name!r}. Use one of: {', '.join(fields)}.")
    return parent.inner(fields.get(name, Any), metadata, is_converted=_can_convert(owner, name))


def _can_convert(owner: Any, name: str) -> bool:
    """Return whether a class has a method that can replace a field's value after it has been validated."""
    if hasattr(owner, "__post_init__") or getattr(owner, "__pydantic_post_init__", None):
        return True
    if (found := getattr(owner, "__pydantic_decorators__", None)) is None:
        return False
    of_fields = (*found.field_validators.values(), *found.validators.values())
    return bool(found.model_validators or found.root_validators) or any(
        {name, "*"}.intersection(each.info.fields) for each in of_fields
    )
