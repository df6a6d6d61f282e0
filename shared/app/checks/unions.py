"""Finds a union of message types in which one member would be parsed as another."""

from collections.abc import Iterator
from enum import Enum
from itertools import combinations
from typing import Any, Literal, get_args, get_origin

from pydantic import TypeAdapter

from ..messages.model_fields import ModelField, member_types, model_fields, model_validators


def ambiguous_unions(message_type: Any) -> Iterator[str]:
    """Describe each pair of members that one body fits equally well. pydantic then always chooses the first."""
    members = [each for each in dict.fromkeys(member_types(message_type)) if isinstance(each, type)]
    if len(members) < 2 or _is_discriminated(TypeAdapter(message_type).core_schema):
        return
    for first, second in combinations(members, 2):
        if _is_ambiguous(first, second):
            yield (
                f"A body can be both a {first.__name__} and a {second.__name__}, and is then parsed as the first. Give "
                "each type its own handler with subject=, or give each a required Literal field that names it."
            )


def _is_discriminated(schema: Any) -> bool:
    while schema["type"] != "tagged-union" and "schema" in schema:
        definitions, schema = schema.get("definitions", ()), schema["schema"]
        schema = next((each for each in definitions if each["ref"] == schema.get("schema_ref")), schema)
    return bool(schema["type"] == "tagged-union")


def _is_ambiguous(first: Any, second: Any) -> bool:
    """pydantic prefers the member with more matching fields, so a required field of its own sets a member apart."""
    try:
        one, other = _by_json_name(first), _by_json_name(second)
    except NameError:  # an annotation that only pydantic can resolve
        return False
    if one is None or other is None or model_validators(first) or model_validators(second):
        return False
    if any(
        each[name].info.is_required() for each in (one, other) for name in each.keys() - (one.keys() & other.keys())
    ):
        return False
    return not any(_tells_apart(one[name], other[name]) for name in one.keys() & other.keys())


def _by_json_name(owner: Any) -> dict[object, ModelField] | None:
    fields = model_fields(owner)
    return None if fields is None else {tuple(each.json_paths[0]): each for each in fields.values()}


def _tells_apart(one: ModelField, other: ModelField) -> bool:
    values, other_values = _values(one.info.annotation), _values(other.info.annotation)
    if values and other_values:
        return not any(each in other_values for each in values)
    if not (one.info.is_required() or other.info.is_required()):
        return False
    if one.metadata != other.metadata:  # constraints or validators may exclude each other
        return True
    kinds = one.info.annotation, other.info.annotation
    return kinds[0] != kinds[1] and not (all(isinstance(each, type) for each in kinds) and _is_ambiguous_field(*kinds))


def _is_ambiguous_field(first: Any, second: Any) -> bool:
    one, other = _by_json_name(first), _by_json_name(second)
    if one is None or other is None or one.keys() != other.keys():
        return False
    return all((one[n].info.annotation, one[n].metadata) == (other[n].info.annotation, other[n].metadata) for n in one)


def _values(annotation: Any) -> list[object]:
    if get_origin(annotation) is Literal:
        return [each.value if isinstance(each, Enum) else each for each in get_args(annotation)]
    return [each.value for each in annotation] if isinstance(annotation, type) and issubclass(annotation, Enum) else []
