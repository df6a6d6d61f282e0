"""Describes a container's partition key, and converts its values to and from strings.

The library passes a partition around as one string. A string key is that string, a numeric key is its JSON form (`7`),
and a hierarchical key is a compact JSON array (`["acme",7]`). Only a store converts the string back to the database's
value.
"""

import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import cache
from typing import Any

from ..errors import Unstorable

type KeyValue = str | int | float

_NUMBER = ":number"
_MAX_LEVELS = 3
"""The limit comes from Microsoft Learn, "Hierarchical partition keys in Azure Cosmos DB"."""
MAX_EXACT_INTEGER = 2**53
"""Cosmos DB stores numbers as IEEE 754 doubles, so it rounds larger integers."""


class ImpossibleValue(ValueError):
    """No partition has this value. A plain `ValueError` means that the code passed the wrong kind of key."""


@dataclass(frozen=True, slots=True)
class Level:
    """One path of a partition key."""

    names: tuple[str, ...]
    numeric: bool

    @property
    def path(self) -> str:
        return "/" + "/".join(self.names)

    def checked(self, value: object) -> KeyValue:
        """Return the value to store. A numeric level also accepts a number as text, as in a route or a session id."""
        if not self.numeric:
            if isinstance(value, str) and value:
                return value
            remedy = f' If the container stores numbers there, declare "{self.path}{_NUMBER}".'
            error = ImpossibleValue if isinstance(value, str) else ValueError
            raise error(
                f"Partition key {self.path} needs a non-empty string, not {type(value).__name__}."
                + (remedy if type(value) in (int, float) else "")
            )

        number = _parsed(value) if isinstance(value, str) else value
        if isinstance(number, int | float) and not isinstance(number, bool) and abs(number) <= MAX_EXACT_INTEGER:
            return int(number) if number == int(number) else number
        error = ImpossibleValue if type(value) in (str, int, float) else ValueError
        raise error(f"Partition key {self.path} needs a number between -2^53 and 2^53.")


@dataclass(frozen=True, slots=True)
class PartitionKey:
    """The definition of a partition key. Its methods raise `ValueError` for a value that does not fit it."""

    levels: tuple[Level, ...]

    @staticmethod
    def parse(definition: str | Sequence[str]) -> "PartitionKey":
        """Parse `/accountId`, `/hotel/code`, `/hotelId:number`, or up to three of those in a list or joined by commas.

        Leading slashes are optional.
        """
        return _parse(definition if isinstance(definition, str) else ",".join(definition))

    def __str__(self) -> str:
        return ",".join(level.path + (_NUMBER if level.numeric else "") for level in self.levels)

    @property
    def paths(self) -> list[str]:
        """The paths in the form in which Cosmos DB lists them."""
        return [level.path for level in self.levels]

    @property
    def is_string(self) -> bool:
        """Whether a partition's string is the stored value itself."""
        return len(self.levels) == 1 and not self.levels[0].numeric

    @property
    def includes_id(self) -> bool:
        """Whether each partition holds one document, so that a marker cannot be stored beside it."""
        return "/id" in self.paths

    def values(self, partition: object) -> list[KeyValue]:
        """Return the value of each level. `partition` is either the partition's string or its value or values."""
        if len(self.levels) == 1:
            return [self.levels[0].checked(partition)]

        values = _parsed(partition) if isinstance(partition, str) else partition
        if not isinstance(values, list | tuple) or len(values) != len(self.levels):
            example = json.dumps([1 if level.numeric else level.names[-1] for level in self.levels])
            raise ValueError(f"Partition key {self} needs {len(self.levels)} values, such as {example}.")
        return [level.checked(value) for level, value in zip(self.levels, values, strict=True)]

    def value(self, partition: object) -> KeyValue | list[KeyValue]:
        """Return the `partition_key` argument for the Cosmos DB SDK."""
        values = self.values(partition)
        return values if len(values) > 1 else values[0]

    def text(self, partition: object) -> str:
        """Return the canonical string for a partition."""
        value = self.value(partition)
        return value if isinstance(value, str) else json.dumps(value, ensure_ascii=False, separators=(",", ":"))

    def stored_text(self, values: Sequence[object]) -> str:
        """Like `text`, for each level's value in a stored document. There, `"7"` and `7` are two partitions."""
        if any(level.numeric and isinstance(value, str) for level, value in zip(self.levels, values, strict=True)):
            raise ValueError(f"Partition key {self} needs a number.")
        return self.text(values if len(values) > 1 else values[0])

    def of(self, document: Mapping[str, Any]) -> str:
        """Return the partition of a stored document."""
        values = [field_at(document, level.names) for level in self.levels]
        return self.text(values if len(values) > 1 else values[0])

    def placeholder(self, name: str) -> str:
        """Return a valid partition for a health check, which reads a document that need not exist."""
        values = [0 if level.numeric else name for level in self.levels]
        return self.text(values if len(values) > 1 else values[0])

    def fill(self, document: Mapping[str, Any], partition: str) -> dict[str, Any]:
        """Copy the document and add the key's fields. Raises `ValueError` if the document names another partition."""
        filled = dict(document)
        first = self.levels[0]
        if (
            self.is_string
            and len(first.names) == 1
            and partition
            and filled.setdefault(first.names[0], partition) == partition
        ):
            return filled  # the usual key needs none of the work below

        for level, value in zip(self.levels, self.values(partition), strict=True):
            if not _set(filled, level.names, value):
                problem = f"Document {filled.get('id')!r} carries another {'.'.join(level.names)} than its partition."
                if level.names == ("id",):  # The declaration is at fault, so no message is rejected for it.
                    remedy = "A partition of this container holds one document: use the entity as the marker."
                    raise ValueError(f"{problem} {remedy}")
                raise Unstorable(f"{problem} Omit the field, or give it the partition's value and type.")
        return filled


def field_at(document: object, names: Sequence[str], default: object = None) -> object:
    """Return the value of a nested field, or `default` if the document does not have the field."""
    for name in names:
        if not isinstance(document, Mapping) or name not in document:
            return default
        document = document[name]
    return document


@cache
def _parse(definition: str) -> PartitionKey:
    levels = []
    for path in map(str.strip, definition.split(",")):
        names = tuple(path.removesuffix(_NUMBER).removeprefix("/").split("/"))
        if not all(names) or any(character in name for name in names for character in ":*?"):
            raise ValueError(f'Invalid partition key path {path!r}. Write "/name", "/outer/inner" or "/name:number".')
        levels.append(Level(names, path.endswith(_NUMBER)))

    if len(levels) > _MAX_LEVELS or len({level.names for level in levels}) < len(levels):
        raise ValueError(f"Invalid partition key {definition!r}: it needs 1 to {_MAX_LEVELS} different paths.")
    if Level(("id",), numeric=True) in levels:
        raise ValueError(f"Invalid partition key {definition!r}: /id is always a string.")
    return PartitionKey(tuple(levels))


def _parsed(text: str) -> object:
    try:
        return json.loads(text)
    except (ValueError, RecursionError):
        return None


def _set(target: dict[str, Any], names: Sequence[str], value: KeyValue) -> bool:
    """Set a missing field, copying the objects on the way to it. Returns whether the field now has the value."""
    for name in names[:-1]:
        inner = target.get(name, {})
        if not isinstance(inner, Mapping):
            return False
        target[name] = dict(inner)
        target = target[name]

    present = target.setdefault(names[-1], value)
    return bool(present == value) and not isinstance(present, bool)
