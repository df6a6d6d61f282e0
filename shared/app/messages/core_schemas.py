"""Helps to read a pydantic core schema: the tree of dicts that says how a type is validated and serialized."""

from collections.abc import Iterator, Mapping
from typing import Any

type Node = Mapping[str, Any]

CLASSES = frozenset({"model", "dataclass", "typed-dict"})
"""The types of the nodes that have named fields and their own configuration."""
_INPUT_VALIDATORS = frozenset({"function-before", "function-wrap", "function-plain"})
_CHILDREN = (
    *("schema", "lax_schema", "json_schema", "choices", "steps"),
    *("items_schema", "keys_schema", "values_schema", "arguments_schema", "fields"),
)


class Schema:
    """The core schema of one type."""

    def __init__(self, root: Node) -> None:
        self.root = root
        self._definitions = {each["ref"]: each for each in root.get("definitions", ())}

    def children(self, node: Node) -> list[Node]:
        """Return the nodes directly below `node` that apply to JSON. A reference leads to its definition."""
        if node.get("type") == "definition-ref":
            return [self._definitions[node["schema_ref"]]]
        found: list[Any] = []
        for name in _CHILDREN:
            child = node.get(name, [])
            if isinstance(child, dict):
                child = list(child.values()) if name in ("choices", "fields") else [child]
            found += [each[0] if isinstance(each, tuple) else each for each in child]  # A choice may have a label.
        return [each for each in found if isinstance(each, dict)]

    def descendants(self, node: Node) -> Iterator[Node]:
        """Yield `node` and every node below it once, without entering classes."""
        waiting, seen = [node], set()
        while waiting:
            if id(node := waiting.pop()) not in seen:
                seen.add(id(node))
                yield node
                waiting += [] if node.get("type") in CLASSES else self.children(node)


def unwrap(node: Node) -> list[Node]:
    """Return a class's node and the validators inside it, followed by the node that lists its fields."""
    nodes = [node]
    while "schema" in nodes[-1] and not node.get("root_model"):
        nodes.append(nodes[-1]["schema"])
    return nodes


def fields_of(node: Node) -> dict[str, Node]:
    """Return the fields of a class's node by name."""
    if node.get("root_model"):
        return {"root": {"schema": node["schema"]}}
    fields = unwrap(node)[-1].get("fields", {})
    return fields if isinstance(fields, dict) else {each["name"]: each for each in fields}


def input_paths(name: str, field: Node, config: Node) -> list[list[str | int]]:
    """Return the places in a JSON object where pydantic looks for a field, in order."""
    alias = field.get("validation_alias")
    if alias is None or config.get("validate_by_alias") is False:
        return [[name]]
    path_or_choices: list[Any] = [alias] if isinstance(alias, str) else alias
    paths = path_or_choices if isinstance(path_or_choices[0], list) else [path_or_choices]
    return [*paths, [name]] if config.get("validate_by_name") else paths


def extra_behavior(node: Node) -> str:
    """Return what a class does with unknown fields: `ignore`, `allow` or `forbid`."""
    configured = node.get("config", {}).get("extra_fields_behavior")
    return str(unwrap(node)[-1].get("extra_behavior") or configured or "ignore")


def converts_input(node: Node) -> bool:
    """Return whether the app's own code receives the input first, so that the schema does not show what is valid."""
    if node.get("type") in _INPUT_VALIDATORS:
        return not _is_pydantics(node["function"]["function"])
    return bool(node.get("custom_init"))


def _is_pydantics(function: object) -> bool:
    function = getattr(function, "func", function)  # functools.partial
    return str(getattr(function, "__module__", "")).partition(".")[0] == "pydantic"
