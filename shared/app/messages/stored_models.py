"""Reads a stored document into a pydantic model, for `get`, for `find` and for the check of each write."""

import re
from collections.abc import Callable
from contextlib import suppress
from functools import lru_cache

from pydantic import BaseModel, TypeAdapter
from pydantic_core import SchemaValidator, core_schema

from ...idempotency.database.partition_key import PartitionKey
from ...idempotency.database.serialization import to_json
from ...idempotency.database.store import TTL, Body
from ...idempotency.diagnostics.mistakes import LikelyMistake
from .core_schemas import Schema, fields_of, input_paths
from .parsing import nodes_of
from .spellings import Spellings

_SEPARATORS = re.compile(r"[\W_]")


class Shape:
    """What reading and checking need to know of a model's class."""

    def __init__(self, model: type[BaseModel]) -> None:
        adapter = TypeAdapter(model)
        adapter.rebuild()
        schema = Schema(adapter.core_schema)
        self.spellings = Spellings(schema, [schema.root])

        nodes = list(nodes_of(schema.root))
        kinds = {node["type"] for node in nodes if isinstance(node.get("type"), str)}
        self.classes = {node["cls"] for node in nodes if node.get("type") in ("model", "dataclass") and "cls" in node}
        """The class itself, and the models and dataclasses that it declares at any depth."""
        allows_extras = any(node.get("extra_fields_behavior") == "allow" for node in nodes)
        self.is_open = allows_extras or not kinds.isdisjoint({"any", "is-instance"})
        """Whether the model can hold a value that pydantic does not build itself, such as a secret."""
        has_validators = any(kind.startswith("function-") for kind in kinds)
        has_hooks = any(node.get("post_init") or node.get("custom_init") for node in nodes)
        self.is_plain = not (self.is_open or has_validators or has_hooks)
        """Whether reading runs none of the app's code, which could change its input."""

        own = next((node for node in schema.descendants(schema.root) if node.get("cls") is model), {})
        self.names: set[object] = set()
        """The names that the model's own fields read."""
        self.id: tuple[str, SchemaValidator] | None = None
        """The attribute that holds the document's id, and its validator."""
        self.may_clear_ttl = False
        """Whether `ttl` can be None, although that is not its default."""

        for name, field in fields_of(own).items():
            paths = input_paths(name, field, own.get("config", {}))
            self.names.update(path[0] for path in paths)
            if ["id"] in paths:
                alone = core_schema.definitions_schema(field["schema"], schema.root.get("definitions", []))
                self.id = name, SchemaValidator(alone, own.get("config"))
            if [TTL] in paths and field["schema"].get("default", ...) is not None:
                self.may_clear_ttl = any(node["type"] == "nullable" for node in schema.descendants(field["schema"]))


shape_of: Callable[[type], Shape] = lru_cache(maxsize=1024)(Shape)
"""Bounded, because a handler can define a new class on every call."""


def read_model[M: BaseModel](model: type[M], stored: Body, key: PartitionKey | None) -> M:
    """Raises `ValidationError` if the document does not fit, and `LikelyMistake` if it spells a field differently."""
    shape = shape_of(model)
    document = dict(stored)
    if shape.spellings.has_optional_fields and (problem := shape.spellings.problem([document])):
        raise LikelyMistake(f"The document does not fit {model.__name__}. {problem}")

    if shape.may_clear_ttl:
        document.setdefault(TTL, None)  # A store keeps no null there, and the default would bring the expiry back.

    if model.model_config.get("extra") == "forbid":
        filled_in = [level.names[0] for level in key.levels] if key else []
        computed = [info.alias or name for name, info in model.model_computed_fields.items()]
        for name in {*filled_in, *computed} - shape.names:
            document.pop(name, None)

    return model.model_validate(document, strict=False)  # JSON has no times, decimals or tuples.


def id_of(model: type[BaseModel], id: str, fields: Body | None) -> str:
    """Return the id under which the model writes a document that has this id, and possibly these other fields."""
    if not (field := shape_of(model).id):
        return id
    name, validator = field

    with suppress(Exception):  # The model cannot hold this id, so it has no other spelling of it.
        if (value := validator.validate_python(id, strict=False)) != id:
            return _written_id(model.model_construct(**{name: value}), name)

        if model.__pydantic_decorators__.model_validators:
            spelling = _written_id(read_model(model, to_json({**(fields or {}), "id": id}), None), name)
            # Such a validator can also build the id from other fields, which says nothing about the given id.
            if _letters_and_digits(spelling) == _letters_and_digits(id):
                return spelling
    return id


def _written_id(instance: BaseModel, name: str) -> str:
    return str(instance.model_dump(mode="json", by_alias=True, include={name})["id"])


def _letters_and_digits(id: str) -> str:
    return _SEPARATORS.sub("", id).casefold()
