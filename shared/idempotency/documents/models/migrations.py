"""Finds out what a pydantic model's validators make of a stored value.

A validator can migrate an old document, for example by renaming `mail` to `email`. The old name must then not be kept
as an undeclared field. So the value is parsed with `extra="allow"`, which shows the fields that the validators pass on.

A validator that builds its result from the fields that it knows also drops another service's fields, without meaning to
delete them. A made-up field, the probe, tells the two apart: where it is dropped too, the value counts as it is stored.
"""

from collections import Counter
from collections.abc import Iterator
from dataclasses import is_dataclass
from typing import Any

from ...database.serialization import to_json
from ...database.store import Body
from .classes import ModelClass, describe, is_model_class, objects_in

type _Path = tuple[str, ...]

_PROBE = "Undeclared_probeField"
"""It mixes styles, so that a validator that converts every name does not pass it on."""


def migrated(model_class: ModelClass, stored: Body) -> Body:
    """Return a stored value as the class's validators pass it on, with its undeclared fields."""
    if not model_class.converts_members or (passed := _passed_on(model_class, stored)) is None:
        return stored

    removed_from = {path for path, _ in _count_fields(stored) - _count_fields(passed)}
    probed = to_json(stored)
    for path, body in _objects(probed):
        if path in removed_from and (not path or path[0] in passed):
            body[_PROBE] = _PROBE
    passed_probes = (_passed_on(model_class, probed) or {}) if removed_from else passed

    result = dict(stored)
    if _PROBE in passed_probes:
        left = passed.keys() | model_class.names | model_class.alias_paths.keys()
        result = {name: value for name, value in stored.items() if name in left}

    for field in model_class.fields:
        name = field.name
        is_traced = name in passed and field.name_in(stored) in (name, None)
        if is_traced and _count_probes(probed.get(name)) == _count_probes(passed_probes.get(name)):
            result[name] = passed[name]
    return result


def reads_alike(model_class: ModelClass, written: Body, merged: Body) -> bool:
    """Return whether the class makes the same of its JSON with and without the fields that `merged` adds."""
    models = [model_class.parse(body) for body in (written, written, merged)]
    expected, repeated, actual = (_json_of(model, with_defaults=True) for model in models)
    if expected is None or repeated is None or actual is None:
        return False

    # A validator can set a field to something new each time, such as the present time.
    return all(actual.get(name) == value for name, value in expected.items() if repeated.get(name) == value)


def _passed_on(model_class: ModelClass, stored: Body) -> Body | None:
    """Return the JSON of a parsed value with the undeclared fields at every depth, or None if that is unknown."""
    model = model_class.parse(stored, extra="allow")  # This fails before pydantic 2.12.
    if (passed := _json_of(model, with_defaults=False)) is None:
        return None

    # A dataclass does not record which of its fields are defaults, but a generated one differs at the next read.
    repeated = _json_of(model_class.parse(stored, extra="allow"), with_defaults=False)
    for (_, body), (_, other) in zip(_objects(passed), _objects(repeated), strict=False):
        for name, value in list(body.items()):
            if not isinstance(value, dict | list) and value != other.get(name):
                del body[name]

    extras = [(path, body, _extras_of(value, body)) for path, value, body in objects_in(model, passed)]
    names = {name for _, _, fields in extras for name in fields}
    originals = {(name, repr(value)) for _, body in _objects(stored) for name, value in body.items() if name in names}
    for path, body, fields in extras:
        body.update(fields | body)
        if len(path) > 1 and not originals.issuperset((name, repr(value)) for name, value in fields.items()):
            # A validator has altered undeclared fields, which must stay as they are.
            outermost = str(path[1])
            passed[outermost] = stored.get(outermost)
    return passed


def _json_of(model: Any, *, with_defaults: bool) -> dict[str, Any] | None:
    """Return a model's JSON, or None if there is no model or it writes no object."""
    if model is None:
        return None
    try:
        written = model.__pydantic_serializer__.to_python(
            model, mode="json", by_alias=True, exclude_unset=not with_defaults, warnings=False
        )
    except Exception:  # noqa: BLE001 - the app's serializers can raise anything for a value that it never writes
        return None
    return written if isinstance(written, dict) else None


def _extras_of(value: object, written: Body) -> dict[str, Any]:
    if type(value) is dict:  # Pydantic puts the unknown keys of a TypedDict last, and does not write them.
        return dict(to_json(list(value.items())[len(written) :]))
    if not is_model_class(type(value)):
        return {}
    if not is_dataclass(value):
        return dict(to_json(getattr(value, "model_extra", None) or {}))

    attributes = {field.attribute for field in describe(type(value)).fields}
    return {name: to_json(extra) for name, extra in getattr(value, "__dict__", {}).items() if name not in attributes}


def _count_fields(value: object) -> Counter[tuple[_Path, str]]:
    return Counter((path, name) for path, body in _objects(value) for name in body)


def _count_probes(value: object) -> int:
    return sum(_PROBE in body for _, body in _objects(value))


def _objects(value: object, path: _Path = ()) -> Iterator[tuple[_Path, dict[str, Any]]]:
    """Yield each object in a JSON value, with the names that lead to it."""
    if isinstance(value, list):
        for item in value:
            yield from _objects(item, path)
    elif isinstance(value, dict):
        yield path, value
        for name, member in value.items():
            if isinstance(member, dict | list):
                yield from _objects(member, (*path, name))
