"""Describes what each consumer's key, partition and fingerprint depend on. `topology` keeps this in topology.json.

Two descriptions should be equal if the code gives every message the same values. So constraints that only reject a
value are left out, and a field is named as it is in the JSON body. Some conversions are not seen: those in
`__post_init__`, `model_post_init`, pydantic's older `@validator`, an enum, a custom type, a `dict` field, or a nested
model that is defined after the outer one.

The descriptions are a stored format, because users' files are compared with them as text. Do not reword them, or an
unchanged app is told that its keys have changed.
"""

import json
from collections.abc import Callable, Iterable, Iterator
from enum import Enum
from types import NoneType, UnionType
from typing import Annotated, Any, Literal, NewType, TypeAliasType, Union, get_args, get_origin

from pydantic_core import PydanticUndefined

from ...idempotency import Ignore, Include, Versions
from ...idempotency.config.versions import whole_partition
from ...idempotency.database.serialization import to_json
from ...idempotency.keys.selectors import Selector
from ..declarations.declarations import ConsumerDeclaration, Declarations, Trigger
from ..messages.model_fields import ModelField, member_types, model_fields, model_validators
from ..once.declaration import OnceDeclaration
from ..wiring.renaming import earlier_parameters
from .code_digest import code_digest, source_parts

type KeyRecord = dict[str, str]
type Digest = Callable[[object], str]

FOR_TYPE = " for "
TYPES, IGNORED_TYPES, TYPES_FROM = "types", "ignored types", "types from"
"""These entries say which messages the handlers took. No key depends on them."""
WHOLE_BODY = "whole body"
"""The entry `fingerprint` of a consumer without that option."""
_CONVERSIONS = ("strip_whitespace", "to_lower", "to_upper")
"""The string constraints of pydantic that change a value. A model's configuration has them with the prefix `str_`."""


def key_records(declarations: Declarations, digest: Digest = code_digest) -> dict[str, KeyRecord]:
    consumers = {
        name: _joined_record(each, digest) | _types_record(each, digest)
        for name, each in declarations.consumers.items()
    }
    return consumers | {name: _once_record(each.declaration, digest) for name, each in declarations.once.items()}


def _joined_record(consumer: ConsumerDeclaration, digest: Digest) -> KeyRecord:
    """A part in which the handlers agree is recorded as for one handler. Any other is recorded for each type."""
    records = {subject: _record(each, digest) for each in consumer.handlers for subject in each.subjects or [""]}
    joined = {}
    for part in dict.fromkeys(part for record in records.values() for part in record):
        values = {subject: record.get(part, "") for subject, record in records.items()}
        if part == "effects":
            joined[part] = ", ".join(sorted({name for each in values.values() for name in each.split(", ") if name}))
        elif len({*values.values()}) == 1:
            joined[part] = next(iter(values.values()))
        else:
            joined |= {f"{part}{FOR_TYPE}{subject}": value for subject, value in values.items()}
    return joined


def _types_record(consumer: ConsumerDeclaration, digest: Digest) -> KeyRecord:
    """A consumer that takes every type has none of these entries."""
    part, types = (TYPES, consumer.subjects) if consumer.subjects else (IGNORED_TYPES, consumer.options.ignore)
    record = {part: json.dumps(sorted(types))} if types else {}
    selector = consumer.options.subject_from
    return record | ({TYPES_FROM: _selector(consumer, selector, digest)} if record and selector else {})


def _once_record(once: OnceDeclaration, digest: Digest) -> KeyRecord:
    functions = {"identity": once.identity, "fingerprint": once.selector}
    digests = {name: f"function {digest(each)}" for name, each in functions.items() if each}
    return {"container": once.container.name, **digests}


def _record(consumer: ConsumerDeclaration, digest: Digest) -> KeyRecord:
    options = consumer.options
    record = {"container": consumer.container.name}
    if not options.latest_state and consumer.trigger is not Trigger.TIMER:
        record |= {"source": consumer.key_source, "identity": "message id", "fingerprint": WHOLE_BODY}
    if consumer.methods:  # The brokers build their keys alike, but each kind of route has its own form.
        record["trigger"] = consumer.trigger.value
    selectors: dict[str, object] = {
        "identity": options.identity,
        "partition": options.partition,
        "entity_id": options.entity_id,
        "caller": options.caller,
        "fingerprint": options.fingerprint,
        "meaning": options.meaning,
    }
    versions = options.versions
    selectors["versions"] = versions.of if isinstance(versions, Versions) else versions
    if isinstance(versions, Versions) and versions.entity not in (whole_partition, *options.partition_fields):
        selectors["versions entity"] = versions.entity
    if effects := sorted(each.name for each in consumer.effects if not each.repeatable):
        record["effects"] = ", ".join(effects)
    described = {name: _selector(consumer, given, digest) for name, given in selectors.items() if given is not None}
    return record | described


def _selector(consumer: ConsumerDeclaration, given: Any, digest: Digest) -> str:
    match given:
        case tuple() | list():
            return ", ".join(_selector(consumer, part, digest) for part in given)
        case str() if given in consumer.route_parameters:
            return f"route parameter {earlier_parameters(consumer)[given]!r}{_route_type(consumer, given, digest)}"
        case str():
            described = describe_field(consumer.message_type, given, digest)
            parse = consumer.options.parse
            return f"field {described}" + (f" after parse= {digest(parse)}" if parse else "")
        case Selector():
            return str(given)
        case Ignore() | Include():
            return f"{type(given).__name__}({', '.join(sorted('.'.join(path) for path in given.paths))})"
    return f"function {digest(given)}"


def _route_type(consumer: ConsumerDeclaration, name: str, digest: Digest) -> str:
    """Describe how the handler's parameter converts a route parameter. The result is empty if it keeps the text."""
    value = consumer.route_values.get(name)
    described = _type(value.annotation, digest) if value else "str"
    return "" if described in ("str", "any JSON value") else f": {described}"


def describe_field(message_type: Any, path: str, digest: Digest = code_digest) -> str:
    """Describe where the JSON has a field, and all that converts it, as in `order.ref: UUID`."""
    return " or ".join(dict.fromkeys(_field(message_type, path.split("."), digest)))


def _field(annotation: Any, path: list[str], digest: Digest) -> Iterator[str]:
    """Describe a field for each type that its owner can have, such as `order.ref: UUID`."""
    name, rest = path[0], path[1:]
    for owner in member_types(annotation):
        fields = model_fields(owner) or {}
        if isinstance(member := getattr(owner, name, None), property):
            source = "\n".join(source_parts(member.fget))
            used = [each for field in fields if f"_0.{field}" in source for each in _field(owner, [field], digest)]
            yield f"{'.'.join(path)}: property {digest(member.fget)} of ({', '.join(used)})"
        elif (field := fields.get(name)) is None:
            yield f"{'.'.join(path)}: any JSON value"
        else:
            places = [".".join(map(str, each)) for each in field.json_paths]
            steps = [*_conversions(field.metadata, digest), *_model_conversions(owner, [name, *places], digest)]
            label = "|".join(places)
            if rest:
                below = (f"{label}.{each}" for each in _field(field.info.annotation, rest, digest))
                yield from ("; ".join([each, *steps]) for each in below)
            else:
                yield "; ".join([f"{label}: {_type(field.info.annotation, digest)}", *steps, *_settings(field, digest)])


def _type(annotation: Any, digest: Digest) -> str:
    origin, arguments = get_origin(annotation), get_args(annotation)
    if isinstance(annotation, TypeAliasType):
        return _type(annotation.__value__, digest)
    if isinstance(annotation, NewType):
        return _type(annotation.__supertype__, digest)
    if origin is Annotated:
        return "; ".join([_type(arguments[0], digest), *_conversions(arguments[1:], digest)])
    if origin is Literal:
        arguments = tuple(type(to_json(value)) for value in arguments)
    elif isinstance(annotation, type) and issubclass(annotation, Enum):
        arguments = tuple(type(member.value) for member in annotation)
    elif origin not in (Union, UnionType):
        return "any JSON value" if annotation is Any else str(getattr(annotation, "__name__", annotation))
    return " | ".join(dict.fromkeys(_type(each, digest) for each in arguments if each is not NoneType))


def _conversions(metadata: Iterable[object], digest: Digest) -> Iterator[str]:
    for each in metadata:
        if type(each).__name__.endswith("Validator"):
            yield f"validator {digest(getattr(each, 'func', each))}"
        yield from (name for name in _CONVERSIONS if getattr(each, name, None))


def _model_conversions(owner: Any, names: list[str], digest: Digest) -> Iterator[str]:
    """A validator of the whole model counts only if its code mentions the field."""
    for _, validator in model_validators(owner):
        source = "\n".join(source_parts(validator))
        if any(f".{name}" in source or repr(name) in source for name in names):
            yield f"model validator {digest(validator)}"


def _settings(field: ModelField, digest: Digest) -> Iterator[str]:
    if "str" in _type(field.info.annotation, digest):
        yield from (name for name in _CONVERSIONS if field.config.get(f"str_{name}"))
    if field.info.default not in (None, PydanticUndefined):
        yield f"default {json.dumps(to_json(field.info.default), default=str)}"
