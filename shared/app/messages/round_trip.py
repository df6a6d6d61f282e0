"""Refuses to write a model that would not be read back.

The check looks at values, and not at a class's declarations. Nearly every model comes back equal, which ends the check.
A validator that normalises a value, or a serializer that rounds one, is the app's own decision. So a write is refused
only in these cases:

1. It cannot be read, unless the stored document has the same errors.
2. A secret is masked, a subclass is cut off, or a value returns as another class or as its default.
3. Each further read and write would change a value again.
4. An excluded or shortened field would destroy its stored value.
"""

import dataclasses
from collections.abc import Callable, Iterator, Mapping
from operator import attrgetter, eq
from typing import Any

from pydantic import BaseModel, ValidationError

from ...idempotency.database.model_conversion import Models
from ...idempotency.database.partition_key import PartitionKey
from ...idempotency.database.serialization import SCALARS, to_json
from ...idempotency.database.store import Body
from ...idempotency.diagnostics.mistakes import LikelyMistake
from ...idempotency.documents.models.classes import is_collection, members_of
from .parsing import describe
from .stored_models import id_of, read_model, shape_of
from .unwritten import check_written

type _Read = Callable[[object], BaseModel]

_content = attrgetter("__class__", "__dict__", "__pydantic_extra__")

_OTHER_CLASS = "would be read back as another class. Declare the field as a union with a discriminator."
_UNREAD = "would be read back as its default. Write it under a name that the model reads."
_UNSTABLE = "would change each time that it is read and written. Make the model read exactly what it writes."
_DESTROYED = (
    "is excluded or shortened when it is written, which would destroy its stored value. "
    "Use another class for responses. To give the value up, assign the field what the model writes, or its default."
)
_UNLESS_READ_BACK = 'If nothing reads the document through this model, write model_dump(mode="json", by_alias=True).'


class PydanticModels(Models):
    def read(self, model: type[Any], document: Body, key: PartitionKey | None) -> Any:
        return read_model(model, document, key) if issubclass(model, BaseModel) else super().read(model, document, key)

    def id_of(self, model: type[Any], id: str, fields: Body | None = None) -> str:
        return id_of(model, id, fields) if issubclass(model, BaseModel) else id

    def check(self, model: object, written: Any, stored: Body | None = None, key: PartitionKey | None = None) -> None:
        # Like a dict, a dataclass is written in full, and the library reads none.
        if isinstance(model, BaseModel) and (problems := _problems(model, written, stored, key)):
            raise LikelyMistake(" ".join(problems if stored else [*problems, _UNLESS_READ_BACK]))


MODELS = PydanticModels()


def _problems(model: BaseModel, written: Any, stored: Body | None, key: PartitionKey | None) -> list[str]:
    kind = type(model)

    def read(document: object) -> BaseModel:
        return read_model(kind, to_json(document), key)  # A validator may change its input, so it gets a copy.

    try:
        if shape_of(kind).is_plain:
            back = read_model(kind, _with_stored_items(model, written, stored) if stored else written, key)
        else:
            back = read(written)
    except Exception as error:  # noqa: BLE001 - the app's validators can raise anything
        check_written(model, written)
        was_as_invalid = stored and _errors_of(error) <= _errors_in(stored, read)
        return [] if was_as_invalid else [f"This {kind.__name__} could not be read back. {_reason(error, kind)}"]

    if _is_equal(model, back):
        return []

    check_written(model, written)
    changed = dict(_differences(model, back, kind.__name__))
    for document, fault in (written, _UNSTABLE), (stored, _DESTROYED):
        if changed and document is not None:
            changed |= dict.fromkeys(changed.keys() & _changed_by_rewriting(document, read), fault)
    return [f"{field} {fault}" for field, fault in changed.items() if fault]


def _with_stored_items(model: BaseModel, written: Body, stored: Body) -> Body:
    """Put the handler's own objects in place of the list items that are exactly as stored. pydantic skips those."""
    document = dict(written)
    names = [name for name, old in stored.items() if type(old) is list and name in written]
    members = members_of(model, written) if names else {}
    classes = shape_of(type(model)).classes

    for name in names:
        if is_collection(members.get(name), written[name]):
            rows = zip(members[name], written[name], stored[name], strict=False)
            items = [item if type(item) in classes and new == old else new for item, new, old in rows]
            document[name] = items + written[name][len(items) :]
    return document


def _differences(value: Any, back: Any, field: str) -> Iterator[tuple[str, str | None]]:
    """Yield each field whose value has not come back, with its fault if that cannot be intended."""
    if _is_equal(value, back):
        return

    names = _fields_of(value)
    names_back = _fields_of(back)
    if names is not None and names_back is not None:
        is_read_as_base = isinstance(value, type(back)) and names.keys() > names_back.keys()
        if _origin(value) is _origin(back) or is_read_as_base:  # `check_written` judges the subclass's own fields.
            yield from _differences_in_fields(value, back, names_back)
        else:
            yield field, _OTHER_CLASS
    elif isinstance(value, Mapping) and isinstance(back, Mapping):
        yield from _differences([*value.values()], [*back.values()], field)
    elif isinstance(value, list | tuple) and isinstance(back, list | tuple) and len(value) == len(back):
        for item, item_back in zip(value, back, strict=True):
            yield from _differences(item, item_back, field)
    else:
        yield field, None


def _differences_in_fields(value: Any, back: Any, names: Mapping[str, bool]) -> Iterator[tuple[str, str | None]]:
    were_read = back.model_fields_set if isinstance(back, BaseModel) else names
    for name, is_excluded in names.items():
        field = f"{type(value).__name__}.{name}"
        member = _attribute(value, name)
        member_back = _attribute(back, name)

        if name in were_read:
            yield from _differences(member, member_back, field)
        elif not _is_equal(member, member_back):
            yield field, None if is_excluded else _UNREAD


def _is_equal(value: Any, other: Any) -> bool:
    """Compare models without their private attributes. That is also much faster for a long list than their own `==`."""
    try:
        if isinstance(value, BaseModel):
            others = vars(other) | (other.model_extra or {})
            return type(value) is type(other) and all(
                member == others[name] if type(member) in SCALARS else _is_equal(member, others[name])
                for name, member in (vars(value) | (value.model_extra or {})).items()
            )
        if type(value) is list and value and isinstance(value[0], BaseModel):
            return len(value) == len(other) and all(map(eq, map(_content, value), map(_content, other)))
        return (value == other) is True
    except Exception:  # noqa: BLE001 - the values may be of different kinds, and an array's `==` can raise
        return False


def _changed_by_rewriting(document: object, read: _Read) -> set[str]:
    """Return the fields that reading and writing changes, without those that differ at each read, as a clock does."""
    try:
        first = read(document)
        rewritten = read(first)
        read_again = read(document)
    except Exception:  # noqa: BLE001 - the stored document may be of another class
        return set()

    name = type(first).__name__
    return dict(_differences(first, rewritten, name)).keys() - dict(_differences(first, read_again, name)).keys()


def _fields_of(value: object) -> dict[str, bool] | None:
    """Return whether each field of a model or dataclass is excluded, or None for another value."""
    if isinstance(value, BaseModel):
        return {name: bool(info.exclude) for name, info in type(value).model_fields.items()}
    return {field.name: False for field in dataclasses.fields(value)} if dataclasses.is_dataclass(value) else None


def _attribute(value: object, name: str) -> object:
    """Reading a model's deprecated field as an attribute would warn."""
    return vars(value).get(name) if isinstance(value, BaseModel) else getattr(value, name, None)


def _origin(value: object) -> object:
    """Return `Box` for an instance of `Box[int]`. pydantic makes that a subclass, but their instances are equal."""
    return getattr(value, "__pydantic_generic_metadata__", {}).get("origin") or type(value)


def _reason(error: Exception, kind: type) -> str:
    """An error from the app's own code may quote the document, so only its type is named."""
    if isinstance(error, ValidationError):
        return f"{describe(error, kind, 'The model')}."
    return str(error) if isinstance(error, LikelyMistake) else f"One of its validators raised {type(error).__name__}."


def _errors_of(error: Exception) -> set[object]:
    if isinstance(error, ValidationError):
        return {(detail["loc"], detail["type"]) for detail in error.errors()}
    return {repr(error)}


def _errors_in(document: Body, read: _Read) -> set[object]:
    try:
        read(document)
    except Exception as error:  # noqa: BLE001
        return _errors_of(error)
    return set()
