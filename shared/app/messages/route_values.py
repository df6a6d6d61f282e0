"""Converts the text of a route parameter to the type of the handler's parameter that has its name."""

import json
from inspect import Parameter
from math import isfinite
from typing import Annotated, Any

from pydantic import PydanticUserError, TypeAdapter, ValidationError
from pydantic.fields import FieldInfo

from ...idempotency import Delivery, Malformed
from ..errors import DeclarationError
from .fields import key_value
from .parsing import describe


class RouteValue:
    """A parameter of a handler that gets a route parameter's value."""

    def __init__(self, name: str, annotation: Any, default: object) -> None:
        if isinstance(default, FieldInfo):  # as in `seat: int = Field(gt=0)`
            annotation = Annotated[annotation, *default.metadata] if default.metadata else annotation
            default = Parameter.empty if default.is_required() else default.get_default(call_default_factory=True)

        self.name = name
        self.annotation = annotation
        self._default = default
        try:
            self._adapter = TypeAdapter(annotation)
        except PydanticUserError as error:
            raise DeclarationError(
                f"Cannot convert the route parameter {name!r} to {annotation!r}. "
                "Annotate it with a type that pydantic validates, such as str, int or UUID."
            ) from error

    def read(self, delivery: Delivery) -> object:
        """Return the handler's argument. Raises `Malformed`, with a description that does not quote the value."""
        text = delivery.properties.get(self.name) or None
        if text is None and self._default is not Parameter.empty:
            return self._default

        subject = f"Route parameter {self.name}"
        try:
            value = self._adapter.validate_python(text, strict=False)
        except ValidationError as error:
            raise Malformed(describe(error, self.annotation, subject)) from None

        if isinstance(value, float) and not isfinite(value):
            raise Malformed(f"{subject}: Input should be a finite number")
        return value

    def key_text(self, delivery: Delivery) -> object:
        """Return the converted value as text, so that `7` and `007`, or a UUID in any case, give one key."""
        value = key_value(self.read(delivery))
        return json.dumps(value) if isinstance(value, int | float) else value
