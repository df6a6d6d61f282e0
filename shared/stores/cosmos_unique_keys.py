"""Fits the fence and a timer's record into a container with unique keys.

A unique key allows only one document in a partition to lack its fields, and that may be a business document.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from ..idempotency.database.partition_key import PartitionKey


@dataclass(frozen=True, slots=True)
class UniqueKeys:
    keys: Sequence[Sequence[str]] = ()
    """The paths of each unique key. A key that includes `/id` is left out, because no two documents can violate it."""

    @classmethod
    def of(cls, properties: Mapping[str, Any]) -> "UniqueKeys":
        """Read the keys from a container's properties."""
        keys = (properties.get("uniqueKeyPolicy") or {}).get("uniqueKeys", [])
        return cls([key["paths"] for key in keys if "/id" not in key["paths"]])

    def allow_one_document(self, partition_key: PartitionKey) -> bool:
        """Return whether a key has only paths of the partition key, in which all documents of a partition agree."""
        return any(set(paths) <= set(partition_key.paths) for paths in self.keys)

    def fill_with_id(self, body: dict[str, Any], partition_key: PartitionKey) -> None:
        """Put a document's id into each path of a key, except for those of the partition key."""
        for path in (path for paths in self.keys for path in paths if path not in partition_key.paths):
            *outer, name = (step.strip('"') for step in path.removeprefix("/").split("/"))
            parent = body
            for step in outer:
                parent = parent.setdefault(step, {})
            parent[name] = body["id"]
