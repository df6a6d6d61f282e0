"""Checks that the fields named in `fingerprint=Include(...)` exist in the handler's message type."""

from typing import Any

from pydantic import TypeAdapter

from ...idempotency import Include
from ..errors import DeclarationError
from ..messages.core_schemas import (
    CLASSES,
    Node,
    Schema,
    converts_input,
    extra_behavior,
    fields_of,
    input_paths,
    unwrap,
)


def check_included(include: Include, message_type: Any) -> None:
    """Raise `DeclarationError` if `include` names a field that the message type does not have.

    `include` lists the fields that are compared when two messages have the same id. A misspelt field would never be
    compared, so two different messages could be mistaken for duplicates.
    """
    schema = Schema(TypeAdapter(message_type).core_schema)
    for path in include.paths:
        nodes = [schema.root]
        for name in path:
            fields = _json_fields([inner for node in nodes for inner in schema.descendants(node)])
            if fields and name not in fields:
                raise DeclarationError(
                    f"Include({'.'.join(path)!r}): the message type has no JSON field {name!r}. "
                    f"Add the field to the type, or use one of: {', '.join(sorted(fields))}."
                )
            nodes = fields.get(name, [])


def _json_fields(nodes: list[Node]) -> dict[str, list[Node]]:
    """Return the schemas of these classes' fields by JSON name, or nothing if the JSON can have other fields."""
    if any(node["type"] in ("any", "dict") or converts_input(node) for node in nodes):
        return {}

    fields: dict[str, list[Node]] = {}
    for owner in (node for node in nodes if node["type"] in CLASSES):
        if owner.get("root_model") or extra_behavior(owner) == "allow" or any(map(converts_input, unwrap(owner))):
            return {}
        for name, field in fields_of(owner).items():
            for first, *rest in input_paths(name, field, owner.get("config", {})):
                fields.setdefault(str(first), []).append({"type": "any"} if rest else field["schema"])
    return fields
