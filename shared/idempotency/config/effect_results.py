"""Checks that the result of an external call (an effect) can be stored and has the declared shape."""

import json
from collections.abc import Mapping
from types import UnionType
from typing import get_args

from ..database.serialization import to_json
from ..diagnostics.exception_text import is_library_error
from ..outcome import Json

type Shape = type | UnionType | Mapping[str, Shape]
"""A JSON type such as `str` or `int | None`, or the required fields of an object with their shapes."""

MAX_RESULT_BYTES = 1_500_000
"""The size limit for all results of one message. They share one marker, and a Cosmos DB item holds 2 MB."""
_MAX_LEVELS = 56
"""A result is stored four levels inside its marker, and a container with a relay takes documents of 60 levels."""
_MAX_EXACT_INTEGER = 2**53
_JSON_TYPES = (str, int, float, bool, list, dict, type(None))


def storable(result: object, room: int = MAX_RESULT_BYTES) -> Json:
    """Return a copy of `result` as the store will return it. Raises `ValueError`, which never quotes the value."""
    try:
        value = to_json(result)
    except (TypeError, ValueError, RecursionError) as error:  # The text of a model's error may quote its values.
        cause = str(error) if is_library_error(error) else f"Converting it raised {type(error).__name__}"
        raise ValueError(cause) from None

    try:
        encoded = json.dumps(value, allow_nan=False, ensure_ascii=False).encode()
    except UnicodeEncodeError:
        raise ValueError("A string is not valid Unicode") from None
    except (TypeError, RecursionError) as error:
        raise ValueError(str(error)) from None
    if len(encoded) > room:
        raise ValueError(f"The effect results of one message are limited to {MAX_RESULT_BYTES} bytes")

    stored: Json = json.loads(encoded, parse_int=_exact)
    if _is_deeper(stored, _MAX_LEVELS):
        raise ValueError(f"It is nested more than {_MAX_LEVELS} levels deep. Return it as JSON text")
    return stored


def size_of(result: Json) -> int:
    """Return the size of a result in bytes, counted in the same way as in `storable`."""
    return len(json.dumps(result, ensure_ascii=False).encode())


def describe(shape: Shape) -> str:
    """Format a shape for operators. Raises `ValueError` if no JSON value can have that shape."""
    if isinstance(shape, Mapping):
        return "{" + ", ".join(f'"{name}": {describe(field_shape)}' for name, field_shape in shape.items()) + "}"
    if any(kind not in _JSON_TYPES for kind in _types(shape)):
        raise ValueError(f"Invalid result_shape {shape!r}. Use str, int, float, bool, list, dict or a dict of fields.")
    return " | ".join(kind.__name__.replace("NoneType", "null") for kind in _types(shape))


def mismatch(result: Json, shape: Shape, path: str = "result") -> str | None:
    """Describe the first difference between a result and its shape, or return None. Extra fields are allowed."""
    if not isinstance(shape, Mapping):
        fits = type(result) in _types(shape) or (type(result) is int and float in _types(shape))
        return None if fits else f"{path} must be {describe(shape)}"

    if not isinstance(result, dict):
        return f"{path} must be an object"
    for name, field_shape in shape.items():
        if name not in result:
            return f"{path}.{name} is missing"
        if difference := mismatch(result[name], field_shape, f"{path}.{name}"):
            return difference
    return None


def _types(shape: type | UnionType) -> tuple[type, ...]:
    return get_args(shape) if isinstance(shape, UnionType) else (shape,)


def _is_deeper(value: object, levels: int) -> bool:
    if not isinstance(value, dict | list):
        return False
    parts = value.values() if isinstance(value, dict) else value
    return levels == 0 or any(_is_deeper(part, levels - 1) for part in parts)


def _exact(digits: str) -> int:
    number = int(digits)
    if abs(number) > _MAX_EXACT_INTEGER:
        raise ValueError("An integer is larger than 2^53")
    return number
