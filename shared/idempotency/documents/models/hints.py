"""Reads the type annotation of a model's field."""

import sys
from collections.abc import Iterable, Iterator
from types import GenericAlias, NoneType, SimpleNamespace
from typing import Any, Literal, TypeVar, get_args, get_origin, get_type_hints

from ...database.serialization import to_json

_UNIONS = {"Union", "UnionType", "Optional"}
_QUALIFIERS = {"Annotated", "Final", "Required", "NotRequired", "ReadOnly"}
"""These go by name, because `typing_extensions` has its own."""


class Unresolved:
    """Stands for a name in a string annotation that its module does not define, such as a function's local class."""

    def __class_getitem__(cls, arguments: Any) -> GenericAlias:
        return GenericAlias(cls, arguments)


def resolved_hint(owner: type, annotation: object, default: object = None) -> object:
    """Return the annotation of a field that `owner` declares, with its strings evaluated."""
    module_names = getattr(sys.modules.get(owner.__module__), "__dict__", {})
    local_names: dict[str, object] = {known.__name__: known for known in (type(default), owner)}
    local_names |= {parameter.__name__: parameter for parameter in owner.__type_params__}

    annotated = SimpleNamespace(__annotations__={"field": annotation})
    while True:
        try:
            return get_type_hints(annotated, module_names, local_names, include_extras=True)["field"]
        except NameError as error:
            if not error.name or error.name in local_names:
                return Unresolved
            local_names[error.name] = type(error.name, (Unresolved,), {})
        except Exception:  # noqa: BLE001 - an annotation can be any expression
            return Unresolved


def alternatives(hint: Any) -> list[Any]:
    """Return the types that an annotation allows, without the unions, qualifiers and aliases around them."""
    if (definition := _definition(hint)) is not None:
        return alternatives(definition)

    name = getattr(get_origin(hint), "__name__", None)
    if name in _QUALIFIERS:
        return alternatives(get_args(hint)[0])
    if name in _UNIONS:
        return [option for member in get_args(hint) for option in alternatives(member)]
    return [hint]


def classes_of(options: Iterable[Any], known: Iterable[type]) -> list[type]:
    """Return the class of each alternative. An unresolved name stands for the known class that has this name."""
    by_name = {kind.__name__: kind for kind in known}
    kinds = [kind for option in options if isinstance(kind := get_origin(option) or option, type)]
    return [by_name.get(kind.__name__, kind) if is_unresolved(kind) else kind for kind in kinds]


def is_unresolved(hint: object) -> bool:
    return isinstance(hint, type) and issubclass(hint, Unresolved)


def parts_of(hint: Any, expanded: tuple[object, ...] = ()) -> Iterator[Any]:
    """Yield an annotation and all that it mentions at any depth, apart from the fields of classes."""
    if hint is not None and hint not in expanded:
        yield hint
        for part in (*get_args(hint), _definition(hint)):
            yield from parts_of(part, (*expanded, hint))


def tags_of(hint: Any) -> list[object] | None:
    """Return the JSON values that a `Literal` annotation allows, or None if the annotation allows others too."""
    options = alternatives(hint)
    if any(get_origin(option) is not Literal and option is not NoneType for option in options):
        return None
    return [to_json(tag) for option in options for tag in get_args(option) or [None]]


def _definition(hint: Any) -> Any:
    """Return the annotation that a type alias, a `NewType` or a root model stands for, or None."""
    origin = get_origin(hint) or hint
    if getattr(origin, "__pydantic_root_model__", False):
        return origin.model_fields["root"].annotation
    try:
        if hasattr(origin, "__value__"):
            return with_arguments(origin.__value__, hint)
    except NameError:  # An alias is evaluated only now, and may name a class that only a type checker imports.
        return Unresolved
    return getattr(origin, "__supertype__", None)


def with_arguments(hint: Any, generic: object) -> Any:
    """Return an annotation with its type variables replaced by the arguments of a generic, such as `Page[Line]`."""
    arguments = dict(zip(getattr(get_origin(generic), "__parameters__", ()), get_args(generic), strict=False))
    if isinstance(hint, TypeVar):
        return arguments.get(hint, hint)
    if arguments and get_origin(hint) and getattr(hint, "__parameters__", ()):
        return hint[tuple(arguments.get(parameter, parameter) for parameter in hint.__parameters__)]
    return hint
