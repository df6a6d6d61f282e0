"""Describes pydantic models and dataclasses in one way."""

import dataclasses
from collections import deque
from collections.abc import Callable, Iterator, Mapping
from dataclasses import MISSING, dataclass, is_dataclass, replace
from functools import cached_property, lru_cache
from inspect import get_annotations
from typing import Any, get_origin

from ...database.serialization import to_json
from ...database.store import Body
from .hints import parts_of, resolved_hint, tags_of

type Config = Mapping[str, Any]
type Value = tuple[Any, Any]
"""A written value and its JSON."""
type ModelPath = tuple[type | str, ...]
"""The classes and names that lead to an object, ending in its class. The items of a list share a path."""

_COLLECTIONS = (list, tuple, set, frozenset, deque)


@dataclass(frozen=True)
class Field:
    attribute: str
    name: str
    """The name under which the field is written."""
    hint: object
    is_required: bool
    aliases: tuple[str, ...] = ()
    """The names under which it is read."""
    default: Callable[[], object] | None = None
    """Returns the default. It is None if there is none, or if the default is generated."""
    may_be_absent: bool = False
    """Whether it is an optional key of a TypedDict, which has no default."""

    @cached_property
    def tags(self) -> list[object] | None:
        return tags_of(self.hint)

    @property
    def is_generated(self) -> bool:
        """Whether the default can differ each time, as a new id or the present time does."""
        return not (self.is_required or self.may_be_absent) and self.default is None

    def name_in(self, stored: Body) -> str | None:
        if self.name in stored:
            return self.name
        return next((alias for alias in self.aliases if alias in stored), None)


@dataclass(frozen=True, slots=True, eq=False)
class ModelClass:
    kind: Any
    fields: tuple[Field, ...]
    names: frozenset[str]
    """Each name under which the class reads or writes a field, such as a field's name before it was renamed."""
    extra: str | None
    """Pydantic's setting for undeclared fields."""
    alias_paths: Mapping[str, set[object]] = dataclasses.field(default_factory=dict)
    """For a name at which an `AliasPath` begins, the keys or indexes inside it that the class reads whole."""
    converts_members: bool = False
    """Whether the class can read a nested value in another way than that value's own class would."""
    converts_input: bool = False
    """Whether undeclared fields can affect what the class reads, through a validator or an `AliasPath`."""
    is_dict: bool = False
    """Whether it is a TypedDict."""
    may_hold_unknown_keys: bool = False
    """Whether a handler can have removed an unknown key of a TypedDict on purpose."""

    @property
    def is_pydantic(self) -> bool:
        return hasattr(self.kind, "__pydantic_validator__")

    def parse(self, stored: Body, **options: object) -> Any:
        """Return the instance that pydantic makes of a stored value, or None if it makes none."""
        if not self.is_pydantic:
            return None
        try:
            # A validator may change its input, so it gets a copy.
            return self.kind.__pydantic_validator__.validate_python(to_json(stored), strict=False, **options)
        except Exception:  # noqa: BLE001 - the app's validators can raise anything for a value of another class
            return None

    def undeclared(self, stored: Body) -> dict[str, Any]:
        undeclared = {name: value for name, value in stored.items() if name not in self.names}
        for name, read in self.alias_paths.items():
            value = undeclared.get(name)
            if isinstance(value, dict | list) and read.issuperset(
                value if isinstance(value, dict) else range(len(value))
            ):
                del undeclared[name]
        return undeclared

    def declared(self, stored: Body) -> dict[str, Any]:
        """Return the stored values of the declared fields, by the names under which they are written."""
        names = ((field.name, field.name_in(stored)) for field in self.fields)
        return {name: stored[stored_name] for name, stored_name in names if stored_name is not None}

    def lacks_required_field(self, stored: Body) -> bool:
        return any(field.is_required and field.name_in(stored) is None for field in self.fields)

    def has_other_tag(self, stored: Body) -> bool:
        """Return whether a stored value contradicts one of the `Literal` fields."""
        for field in self.fields:
            if field.tags is not None and (name := field.name_in(stored)) and stored[name] not in field.tags:
                return True
        return False

    def written_as(self, written: Body) -> "ModelClass":
        """Return this class with the names in an instance's JSON, which a serializer or an outer model can choose."""
        fields = self.fields
        missing = [field.name for field in fields if field.name not in written] if is_dataclass(self.kind) else []
        if missing and len(written) >= len(fields):
            declared = {field.name for field in fields}
            new_names = dict(zip(missing, (name for name in written if name not in declared), strict=False))
            fields = tuple(replace(field, name=new_names.get(field.name, field.name)) for field in fields)
        elif written.keys() <= self.names:
            return self
        return replace(self, fields=fields, names=self.names.union(written))


def _cached[T](function: Callable[[Any], T]) -> Callable[[type], T]:
    return lru_cache(maxsize=256)(function)  # Bounded, because a handler can define a new class on every call.


@_cached
def is_model_class(kind: type) -> bool:
    return (is_dataclass(kind) or hasattr(kind, "model_fields")) and not is_root(kind)


def is_typed_dict(kind: type) -> bool:
    return hasattr(kind, "__required_keys__")  # `typing.is_typeddict` misses those of `typing_extensions`.


def is_root(kind: type) -> bool:
    return getattr(kind, "__pydantic_root_model__", False)


def unwrapped(value: Any) -> Any:
    """Return what a root model holds, because only that is written."""
    while is_root(type(value)):
        value = value.root
    return value


def is_collection(value: object, written: object) -> bool:
    """Return whether `written` lists the items of `value`. A custom serializer can write something else."""
    return isinstance(value, _COLLECTIONS) and isinstance(written, list) and len(value) == len(written)


def members_of(value: Any, written: Any) -> dict[Any, Any]:
    """Return the parts of a model, a dict or a collection, by their names or indexes in its JSON."""
    if not isinstance(written, dict):
        return dict(enumerate(value)) if is_collection(value, written) else {}

    if is_model_class(type(value)):
        fields = [field for field in describe(type(value)).written_as(written).fields if field.name in written]
        if hasattr(value, "model_fields_set"):
            values = vars(value)  # Reading a deprecated field as an attribute would warn.
            return {field.name: values.get(field.attribute) for field in fields}
        return {field.name: getattr(value, field.attribute, None) for field in fields}

    if not isinstance(value, Mapping):
        return {}
    if value.keys() <= written.keys() or written.keys() <= value.keys():
        return {name: value[name] for name in written if name in value}
    return dict(zip(written, value.values(), strict=False))  # The keys have become strings or aliases.


def objects_in(value: Any, written: Any, path: ModelPath = ()) -> Iterator[tuple[ModelPath, Any, dict[str, Any]]]:
    """Yield each model and dict in a value, with its path and its JSON."""
    value = unwrapped(value)
    if isinstance(written, dict):
        path = (*path, type(value) if is_model_class(type(value)) else dict)
        yield path, value, written

    for key, member in members_of(value, written).items():
        if isinstance(written[key], dict | list):
            yield from objects_in(member, written[key], path if isinstance(written, list) else (*path, key))


@_cached
def describe(kind: Any) -> ModelClass:
    config = getattr(kind, "model_config", {})
    infos = getattr(kind, "__pydantic_fields__", {})
    if is_dataclass(kind) and "__pydantic_fields__" not in vars(kind):
        fields = [_dataclass_field(kind, field) for field in dataclasses.fields(kind)]  # type: ignore[arg-type]
    else:
        reads_names = bool(config.get("validate_by_name") or config.get("populate_by_name") or is_dataclass(kind))
        fields = [pydantic_field(attribute, info, reads_names) for attribute, info in infos.items()]

    names = {name for field in fields for name in (field.name, *field.aliases)}
    names |= {info.alias or name for name, info in getattr(kind, "model_computed_fields", {}).items()}
    excluded = {attribute for attribute, info in infos.items() if info.exclude}

    alias_paths: dict[str, set[object]] = {}
    for attribute, info in infos.items():
        for first, *rest in _paths_of(attribute, info):
            if rest:
                alias_paths.setdefault(first, set()).update(rest if len(rest) == 1 else ())

    decorators = getattr(kind, "__pydantic_decorators__", None)
    of_model = [*decorators.model_validators.values(), *decorators.root_validators.values()] if decorators else []
    of_fields = decorators and (decorators.field_validators or decorators.validators)
    annotations = [part for info in infos.values() for part in (*info.metadata, *parts_of(info.annotation))]
    return ModelClass(
        kind=kind,
        fields=tuple(field for field in fields if field.attribute not in excluded),
        names=frozenset(names),
        alias_paths=alias_paths,
        extra=config.get("extra"),
        converts_members=bool(of_model or of_fields or any(map(_converts, annotations))),
        converts_input=bool(alias_paths) or any(validator.info.mode != "after" for validator in of_model),
    )


def config_of(kind: type, outer_config: Config | None) -> Config | None:
    """Return a class's pydantic settings. A plain dataclass or a TypedDict without any has those of its outer model."""
    # A TypedDict inherits no attributes, but pydantic looks in its bases.
    for base in reversed(getattr(kind, "__orig_bases__", ())):
        outer_config = config_of(base, outer_config)
    return getattr(kind, "model_config", getattr(kind, "__pydantic_config__", outer_config))


def _dataclass_field(kind: type, field: dataclasses.Field[Any]) -> Field:
    owner = next((base for base in kind.__mro__ if field.name in get_annotations(base)), kind)
    hint = resolved_hint(owner, field.type, field.default)
    return Field(
        attribute=field.name,
        name=field.name,
        hint=hint,
        is_required=field.init and field.default is MISSING and field.default_factory is MISSING,
        default=_default(field.default, field.default_factory, hint) if field.init else None,
    )


def pydantic_field(attribute: str, info: Any, reads_names: bool) -> Field:
    aliases = [first for first, *rest in _paths_of(attribute, info) if not rest]
    has_constant = not info.is_required() and info.default_factory is None
    factory = None if info.default_factory_takes_validated_data else info.default_factory
    return Field(
        attribute=attribute,
        name=info.serialization_alias or attribute,
        aliases=(*aliases, attribute) if reads_names else tuple(aliases),
        hint=info.annotation,
        is_required=info.is_required(),
        default=_default(info.default if has_constant else MISSING, factory, info.annotation),
    )


def _paths_of(attribute: str, info: Any) -> list[list[Any]]:
    """Return the paths at which pydantic looks for a field."""
    choices = getattr(info.validation_alias, "choices", [info.validation_alias or attribute])
    return [getattr(choice, "path", [choice]) for choice in choices]


def _default(constant: object, factory: Any, hint: object) -> Callable[[], object] | None:
    """Return a function for a default that is always the same. A function's result is so only if it is a collection."""
    if constant is not MISSING:
        return lambda: constant
    if isinstance(factory, type):
        return None if any(field.is_generated for field in describe(factory).fields) else factory

    is_repeatable = (get_origin(hint) or hint) in (dict, *_COLLECTIONS)
    return factory if is_repeatable and callable(factory) else None


def _converts(annotation: object) -> bool:
    """Recognise `BeforeValidator` and its relatives, and a plain class whose fields the outer model converts."""
    if isinstance(kind := get_origin(annotation) or annotation, type):
        return is_typed_dict(kind) or (is_dataclass(kind) and not hasattr(kind, "__pydantic_validator__"))
    return hasattr(annotation, "__get_pydantic_core_schema__") and "func" in dir(annotation)
