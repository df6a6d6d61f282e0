"""Converts the values that users ask to have compared: an effect's `request` and the result of a `fingerprint`.

Equal values give the same bytes in every process, whatever the order of a dict or set. Digests of these bytes are
stored, so a change to the form would make the copy of an earlier message appear to have other content.
"""

import json
from collections.abc import Iterable, Mapping
from dataclasses import is_dataclass
from datetime import timedelta
from functools import partial
from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network
from pathlib import PurePath
from typing import Any

from ..database.serialization import to_json
from ..errors import Unstorable

_UNCHANGED = frozenset({str, int, bool, type(None)})
_TEXT = frozenset({str})
_WRITTEN_AS_TEXT = (PurePath, timedelta, IPv4Address, IPv6Address, IPv4Network, IPv6Network)


def canonical_json(value: object, *, without_null_fields: bool = False) -> bytes:
    """Return the JSON by which a value is compared. Raises `TypeError`, which names a type and quotes no value.

    `without_null_fields` leaves out the fields of models and dataclasses that are null. A null in a dict always stays.
    """
    try:
        return _text(_converted(value, without_null_fields)).encode()
    except RecursionError:
        raise TypeError(f"A value of type {type(value).__name__} is nested too deeply") from None


def _converted(value: Any, without_null_fields: bool) -> object:
    """Plain JSON, which can be large, takes the first three branches. They only save time."""
    kind = type(value)
    if kind is dict and _TEXT.issuperset(map(type, value)):
        if _UNCHANGED.issuperset(map(type, value.values())):
            return value
        return {
            name: item if type(item) in _UNCHANGED else _converted(item, without_null_fields)
            for name, item in value.items()
        }
    if kind is list:
        return [item if type(item) in _UNCHANGED else _converted(item, without_null_fields) for item in value]
    if kind is float:
        return int(value) if value.is_integer() else value

    try:
        dumped = to_json(value)
    except (TypeError, ValueError, Unstorable) as error:  # The text of a model's error may quote its values.
        raise TypeError(f"Converting a value of type {type(value).__name__} raised {type(error).__name__}") from None
    return _canonical(dumped, value, without_null_fields)


def _canonical(dumped: Any, original: Any, without_null_fields: bool) -> object:
    """Remove from the JSON form of `original` what can differ between equal values.

    Pydantic writes a set in the order of its hashes, which differs between processes. Cosmos DB returns 1.0 as 1.
    """
    if type(original) in _UNCHANGED and type(dumped) is type(original):
        return dumped
    if getattr(original, "__pydantic_root_model__", False):
        original = original.root
    if hasattr(original, "get_secret_value"):  # Pydantic writes every secret as the same asterisks.
        return str(original.get_secret_value())
    if isinstance(dumped, float) and dumped.is_integer():
        return int(dumped)
    if isinstance(dumped, set | frozenset):
        return sorted((_converted(item, without_null_fields) for item in dumped), key=_text)

    canonical = partial(_canonical, without_null_fields=without_null_fields)
    if isinstance(dumped, list):
        is_parallel = isinstance(original, list | tuple | set | frozenset) and len(original) == len(dumped)
        items = list(map(canonical, dumped, original if is_parallel else dumped))
        return sorted(items, key=_text) if isinstance(original, set | frozenset) else items

    if isinstance(dumped, dict):
        drops_nulls = without_null_fields and (is_dataclass(original) or hasattr(original, "model_dump"))
        return {
            _key(name): canonical(item, member)
            for (name, item), member in zip(dumped.items(), _members(original, dumped), strict=True)
            if not (drops_nulls and item is None)
        }
    return dumped


def _members(original: object, dumped: Mapping[Any, object]) -> Iterable[object]:
    """Return the values from which the members of `dumped` were made, in their order."""
    if isinstance(original, Mapping) and len(original) == len(dumped):
        return original.values()

    declared = getattr(type(original), "model_fields", {})
    by_alias = {field.serialization_alias: name for name, field in declared.items()}
    return [getattr(original, by_alias.get(name, str(name)), None) for name in dumped]


def _key(name: object) -> str:
    dumped = name if type(name) is str else to_json(name)
    return dumped if isinstance(dumped, str) else _text(dumped)


def _text(canonical: object) -> str:
    return json.dumps(canonical, sort_keys=True, default=_as_text)


def _as_text(value: object) -> str:
    """Convert a value that documents cannot hold, but whose text is exact."""
    if isinstance(value, bytes):
        return value.hex()
    if isinstance(value, _WRITTEN_AS_TEXT) or hasattr(type(value), "unicode_string"):  # Pydantic's URLs have that.
        return str(value)
    raise TypeError(f"A value of type {type(value).__name__} has no JSON form")
