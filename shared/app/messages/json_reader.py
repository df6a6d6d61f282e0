"""Parses JSON strictly. Errors give the cause, and never quote a value."""

import codecs
import json
from collections import Counter
from collections.abc import Callable
from functools import lru_cache, partial
from math import isfinite
from typing import Any, NoReturn

from ...idempotency.keys.fields import json_problem


class InvalidJson(ValueError):
    """The input is not exactly one JSON value."""


def finite_float(text: str) -> float:
    """Parse a number. Raises `ValueError` if it is too large for a float."""
    if not isfinite(number := float(text)):
        raise InvalidJson("Invalid JSON: a number is out of range.")
    return number


def read_json(body: bytes, parse_float: Callable[[str], object] = finite_float) -> Any:
    """Parse a message's body as UTF-8. Raises `InvalidJson`, also for duplicate fields, NaN and Infinity."""
    try:
        text = body.removeprefix(codecs.BOM_UTF8).decode()
    except UnicodeDecodeError as error:
        raise InvalidJson(json_problem(error)) from None
    return _parse(_decoder_for(parse_float).decode, text)


def read_json_file(content: bytes) -> Any:
    """Like `read_json`, but accept every encoding that `json.loads` does, and name a duplicate field."""
    load = partial(json.loads, parse_float=finite_float, parse_constant=_no_constant, object_pairs_hook=_unique_in_file)
    return _parse(load, content)


@lru_cache
def _decoder_for(parse_float: Callable[[str], object]) -> json.JSONDecoder:
    """Building a decoder takes as long as parsing a small message."""
    return json.JSONDecoder(parse_float=parse_float, parse_constant=_no_constant, object_pairs_hook=_unique)


def _parse[T](decode: Callable[[T], Any], content: T) -> Any:
    try:
        return decode(content)
    except InvalidJson:
        raise
    except ArithmeticError:
        raise InvalidJson("Invalid JSON: a number is out of range.") from None
    except (ValueError, RecursionError) as error:
        raise InvalidJson(json_problem(error)) from None


def _no_constant(_name: str) -> NoReturn:
    raise InvalidJson("Invalid JSON: NaN and Infinity are not JSON numbers.")


def _unique(pairs: list[tuple[str, object]]) -> dict[str, object]:
    fields = dict(pairs)
    if len(fields) != len(pairs):
        raise InvalidJson("Invalid JSON: an object has two fields with the same name.")
    return fields


def _unique_in_file(pairs: list[tuple[str, object]]) -> dict[str, object]:
    fields = dict(pairs)
    if len(fields) != len(pairs):
        [(name, _)] = Counter(name for name, _ in pairs).most_common(1)
        raise InvalidJson(f"Invalid JSON: duplicate field {name!r}.")
    return fields
