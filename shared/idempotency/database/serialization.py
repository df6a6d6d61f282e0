"""Converts models to JSON values for documents, results and published messages."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import fields, is_dataclass
from datetime import date, time
from decimal import Decimal
from enum import Enum
from itertools import chain
from typing import Any
from uuid import UUID

from ..errors import Unstorable
from .flattening import are_many_dicts

SCALARS = frozenset({str, int, float, bool, type(None)})
"""The exact types of the JSON values that have no parts."""
_ARRAYS = (list, tuple)
MAX_EXPONENT = 100
"""A decimal with a larger exponent keeps its notation, because `1E+999999` would become a million characters."""

type Check = Callable[[Any, Any], None]


def to_json(value: Any, check: Check | None = None) -> Any:
    """Return a deep copy of `value` made of JSON types. Unknown types are left for the store or encoder to reject.

    Pydantic models use their aliases. A `Decimal` becomes a string, because Cosmos DB stores numbers as doubles.
    A time in UTC ends in `Z`, as pydantic writes it. `check` receives each model and dataclass, with its JSON.
    """
    kind = type(value)
    if kind in SCALARS:
        return value

    try:
        if kind is dict:
            copy = value.copy()
            for name, item in value.items():
                if type(item) not in SCALARS:
                    copy[name] = to_json(item, check)
            return copy
        if isinstance(value, _ARRAYS):
            if are_many_dicts(value) and _are_flat(value):
                return list(map(dict.copy, value))
            return [item if type(item) in SCALARS else to_json(item, check) for item in value]
        if isinstance(value, Mapping):  # This check is slow, so it comes last.
            return to_json(dict(value.items()), check)
    except RecursionError:
        raise Unstorable("A value is nested too deeply, or contains itself.") from None

    match value:
        case Enum():
            return to_json(value.value)
        case int():
            return int(value)
        case float():
            return float(value)
        case Decimal() if value.is_finite():
            return format(value, "f") if abs(value.adjusted()) <= MAX_EXPONENT else str(value)
        case date() | time():
            text = value.isoformat()
            return text.removesuffix("+00:00") + "Z" if text.endswith("+00:00") else text
        case UUID():
            return str(value)
        case type():
            return value

    if hasattr(value, "model_dump"):  # The check uses an attribute, because the core does not import pydantic.
        converted = value.model_dump(mode="json", by_alias=True)
    elif is_dataclass(value):
        converted = {field.name: to_json(getattr(value, field.name), check) for field in fields(value)}
    else:
        return value

    if check:
        check(value, converted)
    return converted


def _are_flat(dicts: Sequence[dict[Any, Any]]) -> bool:
    """Return whether no value of these dicts needs a conversion or a copy. Stop at the first that does."""
    return SCALARS.issuperset(map(type, chain.from_iterable(map(dict.values, dicts))))
