"""Reads the type annotation of a model's field."""

import sys
from collections.abc import Iterator
from dataclasses import Field
from inspect import get_annotations
from types import GenericAlias, SimpleNamespace, UnionType
from typing import Annotated, Any, Literal, TypeAliasType, Union, get_args, get_origin, get_type_hints

from ...storage.serialization import to_json


class Unresolved:
    """Stands for a name in a string annotation that its module does not define, such as a function's local class."""

    def __class_getitem__(cls, arguments: Any) -> GenericAlias:
        return GenericAlias(cls, arguments)


def resolved_hint(kind: type, field: Field[Any]) -> object:
    """Return the annotation of a dataclass's field, with its strings evaluated."""
    owner = next((base for base in kind.__mro__ if field.name in get_annotations(base)), kind)
    module_names = getattr(sys.modules.get(owner.__module__), "__dict__", {})
    local_names: dict[str, object] = {known.__name__: known for known in (type(field.default), owner)}
    local_names |= {parameter.__name__: parameter for parameter in owner.__type_params__}

    annotated = SimpleNamespace(__annotations__={field.name: field.type})
    while True:
        try:
            return get_type_hints(annotated, module_names, local_names, include_extras=True)[field.name]
        except NameError as error:
            if not error.name or error.name in local_names:
                return Unresolved
            local_names[error.name] = type(error.name, (Unresolved,), {})
        except Exception:  # noqa: BLE001 - an annotation can be any expression
            return Unresolved


def parts_of(hint: Any, expanded: tuple[object, ...] = ()) -> Iterator[Any]:
    """Yield an annotation and all that it mentions, looking through type aliases and root models."""
    if any(hint is outer for outer in expanded):
        return
    yield hint

    inner = list(get_args(hint))
    if isinstance(alias := get_origin(hint) or hint, TypeAliasType):
        inner.append(alias.__value__)
    elif isinstance(hint, type) and getattr(hint, "__pydantic_root_model__", False):
        inner.append(hint.model_fields["root"].annotation)  # type: ignore[attr-defined]

    for part in inner:
        yield from parts_of(part, (*expanded, hint))


def tags_of(hint: Any) -> list[object] | None:
    """Return the JSON values that a `Literal` annotation allows, or None if the annotation allows others too."""
    origin = get_origin(hint)
    if origin is Literal:
        return [to_json(tag) for tag in get_args(hint)]
    if origin is Annotated:
        return tags_of(get_args(hint)[0])
    if isinstance(hint, TypeAliasType):
        return tags_of(hint.__value__)
    if origin not in (Union, UnionType):
        return None

    tags: list[object] = []
    for member in get_args(hint):
        allowed = [None] if member is type(None) else tags_of(member)
        if allowed is None:
            return None
        tags += allowed
    return tags
