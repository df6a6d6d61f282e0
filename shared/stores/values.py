"""Checks that a store can keep each value of a document unchanged, and estimates the document's size.

Almost every document is valid, so the estimate keeps no record of where a value is. Only if it meets a value that it
cannot accept does a second walk find the field for the error.
"""

import math
from collections.abc import Sequence
from typing import Any

from ..idempotency import Malformed
from ..idempotency.database.flattening import are_many_dicts, items_of, values_of
from ..idempotency.database.partition_key import MAX_EXACT_INTEGER
from ..idempotency.errors import UnstorableValue

_CONVERT = 'Convert it first. If it comes from a pydantic model, use model_dump(mode="json", by_alias=True).'
_REVEAL = "Store its get_secret_value(), because model_dump would write asterisks."
_CONTAINERS = (dict, list, tuple)
_LONGEST_CHARACTER = 6
"""The most bytes that one byte of UTF-8 takes in JSON, which is the length of an escaped control character."""
_LONGEST_VALUE = 32
"""The most bytes that a value takes in JSON, apart from its text or its members, and from the text of its name.

A number has at most 24 characters. The rest is for quotes, brackets, a colon and a comma.
"""

type _Path = tuple[()] | tuple[_Path, str | int]
"""Where a value is in its document: the parent's path, and a name or an index. Only an error needs it as text."""


def most_bytes(documents: Sequence[object], levels: int) -> int:
    """Return an upper bound for the documents' total size as JSON. This is faster than serializing them.

    Raises an error for a value that Cosmos DB cannot store unchanged, such as an integer above 2^53. The error names
    the field's path, never its value.
    """
    try:
        return _estimate(documents, levels)
    except (TypeError, ValueError) as error:
        unexplained = error

    # This is outside the `except`, because an encoding error holds the document's text.
    for document in documents:
        _explain(document, levels, ())
    raise unexplained


def _estimate(values: Any, levels: int) -> int:
    """Return the bound for a collection of values. Raises `TypeError` or `ValueError` if one cannot be stored."""
    size = _LONGEST_VALUE * len(values)
    texts: list[str] = []

    for value in values:
        kind = type(value)
        if kind is str:
            texts.append(value)
            continue
        if (kind is int and abs(value) <= MAX_EXACT_INTEGER) or value is None:
            continue
        if kind is bool or (kind is float and math.isfinite(value)):
            continue

        if isinstance(value, _CONTAINERS):
            if levels < 0:
                raise ValueError("A value is nested too deeply.")

            if isinstance(value, dict):
                texts += value
                size += _estimate(value.values(), levels - 1)
            elif levels > 0 and are_many_dicts(value):
                texts += items_of(value)
                size += _LONGEST_VALUE * len(value) + _estimate(values_of(value), levels - 2)
            else:
                size += _estimate(value, levels - 1)
        elif isinstance(value, str):
            texts.append(value)
        else:
            _check_number(value, ())

    # `join` refuses a name that is not a string, and `encode` refuses invalid Unicode.
    text = "".join(texts)
    return size + _LONGEST_CHARACTER * len(text if text.isascii() else text.encode())


def _explain(value: object, levels: int, place: _Path) -> None:
    """Raise the error for the first part of a value that cannot be stored."""
    match value:
        case dict() | list() | tuple() if levels < 0:
            raise UnstorableValue(f"The value at {_text_of(place)[:100]}… is nested too deeply. Store it as JSON text.")
        case dict():
            for name, member in value.items():
                if not isinstance(name, str):
                    raise TypeError(f"A field name at {_text_of(place)} is not a string. {_CONVERT}")
                _explain(name, levels, place)
                _explain(member, levels - 1, (place, name))
        case list() | tuple():
            for index, item in enumerate(value):
                _explain(item, levels - 1, (place, index))
        case str():
            try:
                value.encode()
            except UnicodeEncodeError:
                raise Malformed(f"The string at {_text_of(place)} is not valid Unicode.") from None
        case None:
            pass
        case _:
            _check_number(value, place)


def _check_number(value: object, place: _Path) -> None:
    """Raise unless the value is a boolean, or a number that Cosmos DB keeps exactly."""
    if isinstance(value, float):
        if not math.isfinite(value):
            raise UnstorableValue(f"The number at {_text_of(place)} is not finite: JSON has no such number.")
    elif not isinstance(value, int):
        advice = _REVEAL if hasattr(value, "get_secret_value") else _CONVERT
        raise TypeError(f"The {type(value).__name__} at {_text_of(place)} is not JSON serializable. {advice}")
    elif abs(value) > MAX_EXACT_INTEGER:
        raise UnstorableValue(
            f"The integer at {_text_of(place)} exceeds 2^53, so Cosmos DB would round it. Store it as a string."
        )


def _text_of(place: _Path) -> str:
    text = ""
    while place:
        place, step = place
        text = (f"[{step}]" if isinstance(step, int) else f".{step}") + text
    return text.removeprefix(".") or "the top"
