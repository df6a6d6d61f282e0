"""What a SQL filter says of a message: three-valued, as a property that is not there makes its comparison unknown.

None is the third truth value, and the value of a property that is missing or null. Source: Microsoft, "Subscription
rule SQL filter syntax" (Azure Service Bus), sections on property evaluation and operator binding.
"""

import operator
import re
import uuid
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Protocol

from ...amqp.values import Timestamp
from .properties import MessageProperties, SystemProperty

type Truth = bool | None

COMPARISONS: dict[str, Callable[[Any, Any], bool]] = {
    "=": operator.eq,
    "<>": operator.ne,
    "!=": operator.ne,
    ">": operator.gt,
    ">=": operator.ge,
    "<": operator.lt,
    "<=": operator.le,
}
EQUALITY = ("=", "<>", "!=")


class Operand(Protocol):
    """Something that has a value."""

    def value(self, properties: MessageProperties) -> Any:
        """Its value for a message; None when it has none."""


class Predicate(Protocol):
    """Something that is true, false or unknown."""

    def holds(self, properties: MessageProperties) -> Truth:
        """Whether it is true of a message; None when that is unknown."""


@dataclass(frozen=True, slots=True)
class Constant:
    """A value that is the same for every message."""

    constant: str | int | float | bool | None

    def value(self, properties: MessageProperties) -> Any:  # noqa: ARG002 - it depends on no message
        return self.constant


@dataclass(frozen=True, slots=True)
class ApplicationProperty:
    """A property of the sender's."""

    name: str  # in lower case

    def value(self, properties: MessageProperties) -> Any:
        return properties.application.get(self.name)

    def exists(self, properties: MessageProperties) -> bool:
        """Whether the message has it, be it null."""
        return self.name in properties.application


@dataclass(frozen=True, slots=True)
class ServiceProperty:
    """A property of the service's."""

    name: SystemProperty

    def value(self, properties: MessageProperties) -> Any:
        return properties.system.get(self.name)

    def exists(self, properties: MessageProperties) -> bool:
        """Whether the message has it."""
        return self.name in properties.system


type Property = ApplicationProperty | ServiceProperty


@dataclass(frozen=True, slots=True)
class Comparison:
    """`left operator right`."""

    left: Operand
    operator: str
    right: Operand

    def holds(self, properties: MessageProperties) -> Truth:
        return compare(self.left.value(properties), self.operator, self.right.value(properties))


@dataclass(frozen=True, slots=True)
class IsNull:
    """`property IS NULL`: it is missing, or null."""

    operand: Property

    def holds(self, properties: MessageProperties) -> Truth:
        return self.operand.value(properties) is None


@dataclass(frozen=True, slots=True)
class Exists:
    """`EXISTS (property)`."""

    operand: Property

    def holds(self, properties: MessageProperties) -> Truth:
        return self.operand.exists(properties)


@dataclass(frozen=True, slots=True)
class In:
    """`operand IN (one, …)`."""

    operand: Operand
    choices: tuple[Operand, ...]

    def holds(self, properties: MessageProperties) -> Truth:
        value = self.operand.value(properties)
        return _any([compare(value, "=", choice.value(properties)) for choice in self.choices])


@dataclass(frozen=True, slots=True)
class Like:
    """`operand LIKE pattern`, the pattern with `%` for any text and `_` for any character."""

    operand: Operand
    pattern: Operand
    escape: str | None  # the character that takes the meaning from the one behind it

    def holds(self, properties: MessageProperties) -> Truth:
        value, pattern = self.operand.value(properties), self.pattern.value(properties)
        if not isinstance(value, str) or not isinstance(pattern, str):
            return None
        return re.fullmatch(_regular_expression(pattern, self.escape), value, re.DOTALL) is not None


@dataclass(frozen=True, slots=True)
class Not:
    """`NOT predicate`."""

    predicate: Predicate

    def holds(self, properties: MessageProperties) -> Truth:
        truth = self.predicate.holds(properties)
        return None if truth is None else not truth


@dataclass(frozen=True, slots=True)
class Both:
    """`one AND other …`."""

    predicates: tuple[Predicate, ...]

    def holds(self, properties: MessageProperties) -> Truth:
        truths = [predicate.holds(properties) for predicate in self.predicates]
        if False in truths:
            return False
        return None if None in truths else True


@dataclass(frozen=True, slots=True)
class Either:
    """`one OR other …`."""

    predicates: tuple[Predicate, ...]

    def holds(self, properties: MessageProperties) -> Truth:
        return _any([predicate.holds(properties) for predicate in self.predicates])


def compare(left: Any, sign: str, right: Any) -> Truth:
    """Compare two values; unknown when one is missing, or when C# has no such comparison of their types."""
    for kind in (bool, str, uuid.UUID, bytes):
        if isinstance(left, kind) and isinstance(right, kind):
            return COMPARISONS[sign](left, right) if sign in EQUALITY else None
    return COMPARISONS[sign](left, right) if _number(left) and _number(right) else None


def _number(value: Any) -> bool:
    return isinstance(value, int | float) and not isinstance(value, bool | Timestamp)


def _any(truths: list[Truth]) -> Truth:
    if True in truths:
        return True
    return None if None in truths else False


def _regular_expression(pattern: str, escape: str | None) -> str:
    parts = []
    characters = iter(pattern)
    for character in characters:
        if character == escape:
            parts.append(re.escape(next(characters, character)))
        else:
            parts.append({"%": ".*", "_": "."}.get(character) or re.escape(character))
    return "".join(parts)
