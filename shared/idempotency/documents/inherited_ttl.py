"""Keeps a document's `ttl` from spreading to a copy with another id, such as an order that is made from a cart.

A `ttl` that was read is an `int` that knows its document. A dict's copy loses it. A model's copy is refused, because a
model declares that it expires, and dropping its `ttl` would keep a rotated token for ever.
"""

from typing import Any

from ..database.store import TTL
from ..diagnostics.mistakes import LikelyMistake
from .models.classes import describe, is_model_class


class _StoredTtl(int):
    """A `ttl` that was read from the store. Copying the document with `|`, `**` or `dict` preserves this object."""

    document_id: str
    is_declared = False
    """Whether a model's field holds it. A handler gets this object even if it asks for that field by name."""


class _ExpiringDocument(dict[str, Any]):
    """Returns a plain number when the handler asks for `ttl` by name, so that an explicit copy takes effect."""

    def __getitem__(self, name: str) -> Any:
        return _plain(super().__getitem__(name))

    def get(self, name: str, default: Any = None) -> Any:
        return _plain(super().get(name, default))

    def pop(self, name: str, *default: Any) -> Any:
        return _plain(super().pop(name, *default))


def with_ttl_tied_to_id(document: dict[str, Any]) -> dict[str, Any]:
    seconds = document.get(TTL)
    if not isinstance(seconds, int) or seconds <= 0:
        return document

    ttl = _StoredTtl(seconds)
    ttl.document_id = document["id"]
    return _ExpiringDocument(document | {TTL: ttl})


def tie_to_model(model: object, document: dict[str, Any]) -> None:
    """Give a model the `ttl` of the copy that it was read from, because validation has made a plain number of it."""
    ttl = dict.get(document, TTL)
    if isinstance(ttl, _StoredTtl) and (name := _ttl_attribute(model)) and vars(model).get(name) == ttl:
        ttl.is_declared = True
        vars(model)[name] = ttl


def drop_inherited_ttl(document: object, body: dict[str, Any]) -> None:
    """Remove the `ttl` from a document's JSON if it came with the other fields from a document with another id."""
    if hasattr(document, "model_extra"):  # A pydantic model keeps undeclared fields there.
        name = _ttl_attribute(document)
        ttl = vars(document).get(name) if name else (document.model_extra or {}).get(TTL)
    else:
        ttl = dict.get(document, TTL) if isinstance(document, dict) else None

    if not isinstance(ttl, _StoredTtl) or ttl.document_id == body["id"]:
        return
    if ttl.is_declared:
        raise LikelyMistake(
            "This document would expire, because it has the ttl of a model that was read under another id. "
            "Set its ttl to None to keep it, or to int(model.ttl) to let it expire."
        )
    del body[TTL]


def _ttl_attribute(model: object) -> str | None:
    fields = describe(type(model)).fields if is_model_class(type(model)) else ()
    return next((field.attribute for field in fields if field.name == TTL), None)


def _plain(value: Any) -> Any:
    return int(value) if isinstance(value, _StoredTtl) else value
