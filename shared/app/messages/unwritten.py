"""Finds what a model's JSON leaves out although the app has not asked for that: secrets, and subclasses' fields."""

from collections.abc import Iterator
from typing import Any

from pydantic import BaseModel, Secret, SecretBytes, SecretStr

from ...idempotency.database.serialization import SCALARS
from ...idempotency.diagnostics.mistakes import LikelyMistake
from ...idempotency.documents.models.classes import describe, is_model_class, members_of, unwrapped
from .stored_models import shape_of

_ASTERISKS = "**********"
_MASKED = (
    "holds a secret, which is written as asterisks. Declare it as str, or add a @field_serializer that returns "
    "get_secret_value(). To leave it out, use Field(default=None, exclude=True)."
)
_TRUNCATED = (
    "holds a subclass of its declared type, whose own fields are not written. "
    "Declare the field as a union of the subclasses, with a discriminator."
)


def check_written(model: object, written: Any) -> None:
    """Raise `LikelyMistake` if a value is missing from a model's JSON. A dataclass is always written in full."""
    if not isinstance(model, BaseModel):
        return

    shape = shape_of(type(model))
    if shape.is_open or any(map(type.__subclasses__, shape.classes)):  # A subclass can be defined at any time.
        for problem in _problems(model, written, type(model).__name__, shape.classes):
            raise LikelyMistake(problem)


def _problems(value: object, written: Any, field: str, declared: set[type]) -> Iterator[str]:
    value = unwrapped(value)
    if isinstance(value, SecretStr | SecretBytes | Secret):
        if written and written in (str(value), _ASTERISKS):
            yield f"{field} {_MASKED}"
        return

    kind = type(value)
    is_model = is_model_class(kind) and isinstance(written, dict)
    if is_model and any(_is_cut_to(base, kind, written) for base in declared.intersection(kind.__mro__[1:])):
        yield f"{field} {_TRUNCATED}"

    if is_model and isinstance(value, BaseModel):
        declared = declared if kind in declared else declared | shape_of(kind).classes
        if value.model_extra:
            yield from _problems(value.model_extra, written, f"{kind.__name__}.model_extra", declared)

    for name, member in members_of(value, written).items():
        if type(member) not in SCALARS:
            yield from _problems(member, written[name], f"{kind.__name__}.{name}" if is_model else field, declared)


def _is_cut_to(base: type, kind: type, written: dict[str, Any]) -> bool:
    own = {field.name for field in describe(kind).fields} - describe(base).names
    return bool(own) and own.isdisjoint(written)
