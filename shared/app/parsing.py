"""Converts between message bodies and the types that handlers use."""

import json
from collections.abc import Callable, Iterator, Mapping
from decimal import Decimal
from functools import cache
from typing import Any, Self, get_args

from pydantic import PydanticUserError, TypeAdapter, ValidationError
from pydantic_core.core_schema import ErrorType

from ..idempotency import Malformed
from ..idempotency.serialization import to_json
from .json_reader import InvalidJson, finite_float, read_json, read_text

_MAX_ERRORS = 10
_MAX_ERROR_LENGTH = 200
"""A dead-letter description holds only 4,096 characters. It therefore lists at most `_MAX_ERRORS` validation errors,
each truncated to this many characters."""
_BUILT_IN = frozenset(get_args(ErrorType))
_SAFE_MESSAGES = {
    "value_error": "Input was rejected by a validator",
    "assertion_error": "Input was rejected by a validator",
    "union_tag_invalid": "Input should have one of the expected tags",
    "timezone_offset": "Input should have the required time zone offset",
    "zoneinfo_str": "Input should be a valid time zone",
    "byte_size_unit": "Input should have a valid unit",
}
"""Error texts to use instead of pydantic's own, which could reveal the content of the message."""


class _Number(float):
    """A float whose `str()` keeps all the digits that the number had in the JSON text.

    pydantic builds a `Decimal` from `str(value)`, so an ordinary float would lose digits.
    """

    text: str

    @classmethod
    def parse(cls, text: str) -> Self:
        number = cls(finite_float(text))
        number.text = str(Decimal(text))
        return number

    def __str__(self) -> str:
        return self.text


@cache
def body_parser(message_type: Any) -> Callable[[bytes], Any]:
    """Return a function that parses a message body as `message_type`, and raises `Malformed` if the body is invalid.

    The type can be `bytes`, `str` or any type that pydantic validates.
    """
    if message_type is bytes:
        return bytes
    if message_type is str:
        return _text
    adapter = TypeAdapter(message_type)
    adapter.rebuild()  # Fail now if the type has an unresolved forward reference.
    nodes = list(_nodes(adapter.core_schema))
    exact = any(node.get("type") == "decimal" for node in nodes)
    strict = any(node.get("strict") is True for node in nodes)

    def parse(body: bytes) -> Any:
        content = json_body(body, _Number.parse if exact else finite_float)
        try:
            # A strict model accepts dates, UUIDs and decimals as strings only in pydantic's JSON mode.
            return adapter.validate_json(json.dumps(_lossless(content))) if strict else adapter.validate_python(content)
        except ValidationError as error:
            raise Malformed(describe(error, message_type)) from None
        except RecursionError:
            raise Malformed("The body is nested too deeply.") from None

    return parse


def json_body(body: bytes, parse_float: Callable[[str], object] = finite_float) -> Any:
    """Parse a JSON body. Raises `Malformed` with the cause, line and column."""
    try:
        return read_json(body, parse_float)
    except InvalidJson as error:
        raise Malformed(str(error)) from None


def encode_body(value: object) -> tuple[bytes, str | None]:
    """Return a body and its content type: `bytes` unchanged, `str` as UTF-8, anything else as JSON."""
    if isinstance(value, bytes):
        return value, None
    if isinstance(value, str):
        return value.encode(), "text/plain; charset=utf-8"
    return json.dumps(to_json(value), separators=(",", ":"), allow_nan=False).encode(), "application/json"


def describe(error: ValidationError, message_type: Any) -> str:
    """Describe each invalid field. For privacy, omit values and any field names that the type does not define."""
    errors = error.errors(include_url=False, include_input=False)
    names = _field_names(message_type)
    listed = "; ".join(_describe(each, names)[:_MAX_ERROR_LENGTH] for each in errors[:_MAX_ERRORS])
    return f"{listed}; and {len(errors) - _MAX_ERRORS} more" if len(errors) > _MAX_ERRORS else listed


def _describe(error: Mapping[str, Any], names: frozenset[str]) -> str:
    location, message = error["loc"], _SAFE_MESSAGES.get(error["type"], error["msg"])
    if error["type"] == "extra_forbidden":
        location, message = location[:-1], "Unknown fields are not permitted"
    elif error["type"] in _BUILT_IN and (detail := error.get("ctx", {}).get("error")):
        message = message.removesuffix(str(detail)).rstrip(",: ")
    path = ".".join(str(step) if isinstance(step, int) or step in names else "*" for step in location)
    return f"{path or 'body'}: {message}"


@cache
def _field_names(message_type: Any) -> frozenset[str]:
    try:
        schema = TypeAdapter(message_type).core_schema
    except PydanticUserError:  # not a type that pydantic supports, so its field names are unknown
        return frozenset()
    names: list[object] = []
    for node in _nodes(schema):
        names += [node.get("name"), node.get("validation_alias")]
        if isinstance(fields := node.get("fields"), dict):
            names += fields
    return frozenset(name for name in names if isinstance(name, str))


def _nodes(schema: object) -> Iterator[dict[str, Any]]:
    if isinstance(schema, dict):
        yield schema
        schema = [value for name, value in schema.items() if name != "strict_schema"]
    if isinstance(schema, list | tuple):
        for child in schema:
            yield from _nodes(child)


def _lossless(value: object) -> object:
    """Convert a number to a string if a float would round it, because pydantic's JSON mode reads numbers as floats."""
    match value:
        case _Number() if Decimal(value.text) != Decimal(repr(value)):
            return value.text
        case dict():
            return {name: _lossless(item) for name, item in value.items()}
        case list():
            return [_lossless(item) for item in value]
    return value


def _text(body: bytes) -> str:
    try:
        return read_text(body)
    except ValueError as error:
        raise Malformed(f"Invalid text at {error}.") from None
