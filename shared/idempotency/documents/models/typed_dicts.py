"""Describes a `TypedDict` as a model, because pydantic drops its unknown keys as it drops a model's.

Its values are plain dicts, so only the annotation of their position shows that they belong to it. Its aliases and its
setting for unknown keys can come from the outer model. So it is described anew for each position.
"""

from collections.abc import Iterator, Mapping, Set
from dataclasses import replace
from inspect import get_annotations
from typing import Any, NotRequired, get_origin

from .classes import Config, Field, ModelClass, Value, config_of, is_typed_dict, pydantic_field
from .hints import is_unresolved, parts_of, resolved_hint


def describe_typed_dicts(allowed: list[type], values: list[Value], outer_config: Config | None) -> Iterator[ModelClass]:
    """Describe each TypedDict among the types that a position allows, given the values that are written there."""
    # Only pydantic has settings. It can resolve a name that is local to a function, which may be a TypedDict.
    kinds = [kind for kind in allowed if is_typed_dict(kind) or (outer_config is not None and is_unresolved(kind))]
    if not kinds:
        return

    dicts = [(value, written) for value, written in values if isinstance(value, Mapping) and isinstance(written, dict)]
    if not dicts:
        kinds = list(filter(is_typed_dict, kinds))  # An unresolved name must not outrank a written model.

    written_names = {name for _, written in dicts for name in written}
    unknown_keys = {key for value, _ in dicts for key in value}.difference(*map(get_annotations, kinds))
    allows_any_dict = any(kind is Any or issubclass(kind, Mapping) for kind in allowed if kind not in kinds)

    for kind in kinds:
        config = config_of(kind, outer_config) or {}
        fields = [_field(kind, key, config, written_names) for key in get_annotations(kind)]
        names = {name for field in fields for name in (field.name, *field.aliases)}
        yield ModelClass(
            kind=kind,
            fields=tuple(fields),
            names=frozenset(names | (unknown_keys & written_names)),
            extra=config.get("extra"),
            is_dict=True,
            may_hold_unknown_keys=allows_any_dict or bool(unknown_keys),
        )


def _field(kind: Any, key: str, config: Config, written_names: Set[str]) -> Field:
    hint = resolved_hint(kind, get_annotations(kind)[key])
    field = Field(attribute=key, name=key, hint=hint, is_required=True, aliases=(key,))
    for info in parts_of(hint):
        # Pydantic's `Field` can give an alias or a default inside `Annotated`.
        if hasattr(info, "serialization_alias") and (info.serialization_alias or not info.is_required()):
            field = replace(pydantic_field(key, info, reads_names=True), hint=hint)

    # The class does not notice `NotRequired` inside a string.
    qualifiers: list[object] = [get_origin(part) for part in parts_of(hint)]
    if field.is_required and (key not in kind.__required_keys__ or NotRequired in qualifiers):
        field = replace(field, is_required=False, may_be_absent=True)

    if key in written_names:
        return replace(field, name=key)  # A plain dataclass writes no aliases.
    return replace(field, name=_generated_alias(key, config)) if field.name == key else field


def _generated_alias(key: str, config: Config) -> str:
    generator: Any = config.get("alias_generator") or str
    if not callable(generator):
        generator = generator.serialization_alias or generator.alias or str
    return str(generator(key))
