"""Checks that the fields named in `fingerprint=Include(...)` exist in the handler's message type."""

import dataclasses
from collections.abc import Mapping
from types import NoneType, UnionType
from typing import Annotated, Any, TypeAliasType, Union, get_args, get_origin, get_type_hints, is_typeddict

from pydantic import BaseModel, RootModel

from ...idempotency import Include
from ..errors import DeclarationError


def check_included(include: Include, message_type: Any) -> None:
    """Raise `DeclarationError` if `include` names a field that the message type does not have.

    `include` lists the fields that are compared when two messages have the same id. A misspelt field would never be
    compared, so two different messages could be mistaken for duplicates.
    """
    for path in include.paths:
        types = [message_type]
        for name in path:
            owners = [_json_fields(owner) for each in types for owner in _owners(each)]
            known = [fields for fields in owners if fields is not None]
            if len(known) < len(owners):
                break
            if not (types := [fields[name] for fields in known if name in fields]):
                names = ", ".join(sorted({each for fields in known for each in fields}))
                raise DeclarationError(
                    f"Include({'.'.join(path)!r}): the message type has no JSON field {name!r}. "
                    f"Add the field to the type, or use one of: {names}."
                )


def _owners(annotation: Any) -> list[Any]:
    """Return the member types of a union or the element types of a list, or else the type itself.

    `Any` is returned in place of a type whose JSON fields cannot be determined.
    """
    if isinstance(annotation, TypeAliasType):
        return [Any]  # a type alias may be recursive, so do not expand it
    if get_origin(annotation) is Annotated:
        return [Any]  # an attached validator may accept other JSON fields than the type declares
    if get_origin(annotation) in (Union, UnionType, list) and get_args(annotation):
        return [owner for each in get_args(annotation) if each is not NoneType for owner in _owners(each)]
    return [annotation]


def _json_fields(owner: Any) -> Mapping[str, Any] | None:
    """Return the field types by JSON name, or None if the JSON names cannot be determined from the type."""
    if isinstance(owner, type) and issubclass(owner, BaseModel):
        return _model_fields(owner)
    if hasattr(owner, "__pydantic_config__") or hasattr(owner, "__pydantic_fields__"):
        return None
    if not (isinstance(owner, type) and (dataclasses.is_dataclass(owner) or is_typeddict(owner))):
        return None
    try:
        fields = get_type_hints(owner, include_extras=True)
    except NameError:
        return None
    may_have_aliases = fields != get_type_hints(owner) or any(hasattr(getattr(owner, n, None), "alias") for n in fields)
    return None if may_have_aliases else fields


def _model_fields(model: type[BaseModel]) -> Mapping[str, Any] | None:
    config, decorators = model.model_config, model.__pydantic_decorators__
    reshapes = decorators.root_validators or any(v.info.mode != "after" for v in decorators.model_validators.values())
    if reshapes or config.get("extra") == "allow" or issubclass(model, RootModel):
        return None
    converts = any(each.info.mode != "after" for each in decorators.field_validators.values())
    fields = {}
    for name, field in model.model_fields.items():
        if not isinstance(alias := field.validation_alias or name, str):
            return None
        fields[alias] = Any if converts or field.metadata else field.annotation
        if config.get("populate_by_name") or config.get("validate_by_name"):
            fields[name] = fields[alias]
    return fields
