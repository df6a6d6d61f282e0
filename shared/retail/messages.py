"""What the sample domain's messages have in common: exact reading, and refusals that quote no content."""

import re
from collections.abc import Mapping
from datetime import UTC, datetime
from decimal import Decimal
from typing import Annotated, Any, Self

from pydantic import AwareDatetime, BaseModel, BeforeValidator, ConfigDict, Field, ValidationError
from pydantic.alias_generators import to_camel
from pydantic_core import PydanticCustomError

from ..app.parsing import describe, json_body
from ..idempotency import Malformed

ID = re.compile(r"\A(?!marker-|outbox-)[A-Za-z0-9][A-Za-z0-9._-]{0,63}\Z")
"""Business ids become document ids and partition keys: short, without the characters that stores forbid, and never
one of those that belong to the library."""

type Id = Annotated[str, Field(pattern=ID)]


def _moment(value: object) -> object:
    """A moment is written as ISO 8601 text; anything else is left for the validation to refuse."""
    if not isinstance(value, str):
        return value
    try:
        moment = datetime.fromisoformat(value)
        moment.astimezone(UTC)  # at either end of the calendar there is none
        return moment
    except (ValueError, OverflowError):
        raise PydanticCustomError("moment", "Input should be an ISO 8601 date and time") from None


type Moment = Annotated[AwareDatetime, BeforeValidator(_moment)]


def _items(value: object) -> object:
    """JSON knows lists only; the model keeps them as tuples, which cannot change."""
    return tuple(value) if isinstance(value, list) else value


_MOST_DIGITS = 28
"""Of a number written out without an exponent: as many as `Decimal` adds exactly unless told otherwise. A number of few
characters may stand for one of a million digits, which no schema that forgets a bound should let in."""
_NUMBER = re.compile(rf"-?[0-9]{{1,{_MOST_DIGITS}}}(\.[0-9]{{1,{_MOST_DIGITS}}})?\Z", re.ASCII)
"""A decimal number as text: nothing of what else `Decimal` would read."""


def _exact(value: object) -> object:
    """A number is written as a JSON number or, safe from readers that know floats only, as text."""
    match value:
        case Decimal():
            number = value
        case int() if not isinstance(value, bool):
            number = Decimal(value)
        case str() if _NUMBER.match(value):
            number = Decimal(value)
        case _:
            raise PydanticCustomError("number", "Input should be a decimal number")
    if _digits(number) > _MOST_DIGITS:
        raise PydanticCustomError("digits", f"Input should be a number of at most {_MOST_DIGITS} digits")
    return number


def _digits(number: Decimal) -> int:
    """How many digits it has when it is written out; a number from JSON is finite."""
    _, digits, exponent = number.as_tuple()
    power = int(exponent)
    return max(len(digits) + max(power, 0), -power)


type Exact = Annotated[Decimal, BeforeValidator(_exact)]
type Items[T] = Annotated[tuple[T, ...], BeforeValidator(_items)]


class Message(BaseModel):
    """A message body: exactly the declared members in exactly their types, in camelCase."""

    model_config = ConfigDict(
        strict=True, frozen=True, extra="forbid", alias_generator=to_camel, regex_engine="python-re"
    )

    @classmethod
    def read(cls, body: bytes) -> Self:
        """Read a JSON body. Numbers keep every digit. Raises `Malformed` with the places of the faults, no values.

        A byte order mark is ignored, as a reader may (RFC 8259, section 8.1).
        """
        try:
            return cls.model_validate(json_body(body, Decimal))
        except ValidationError as error:
            raise Malformed(describe(error, cls)) from None

    @classmethod
    def told_of(cls, document: Mapping[str, Any]) -> dict[str, Any]:
        """What a stored document says of it: the members that are declared here, and none of the others."""
        return {name: document[name] for name in (field.alias for field in cls.model_fields.values()) if name}
