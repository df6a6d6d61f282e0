"""Copies a document for the handler that reads it, and from the handler that writes it."""

from collections.abc import Callable
from gc import is_tracked
from typing import Any

from ..errors import Unstorable
from ..markers.marker import FIELD
from ..storage.flattening import are_many_dicts
from ..storage.serialization import SCALARS, to_json
from ..storage.store import TTL, Body
from .ids import document_id


def body_of(document: object, check_model: Callable[[object], None] | None) -> tuple[str, dict[str, Any]]:
    """The id and a deep copy as JSON: what a handler changes after staging it is not committed."""
    body = to_json(document, check_model)
    if not isinstance(body, dict):
        raise TypeError(f"A document is a dict, a dataclass or a pydantic model, not {type(document).__name__}.")
    if FIELD in body:
        raise Unstorable(f"Field {FIELD!r} of a document belongs to the library. Rename your field.")
    id = document_id(body.get("id"))

    if _has_inherited_ttl(document, id):
        del body[TTL]
    return id, body


def handlers_copy(body: Body) -> dict[str, Any]:
    """The handler's own deep copy of a document."""
    fields = dict(body)
    fields.pop(FIELD, None)
    return _with_ttl_tied_to_id(_copy_of_json(fields))


def _copy_of_json(value: Any) -> Any:
    """Like `to_json`, but faster for a value that has been converted before.

    The garbage collector tracks every dict that holds a list or a dict, so an untracked one needs only a shallow copy.
    Python 3.14 tracks all dicts, which makes this slower, and no less correct.
    """
    if type(value) is dict:
        copy = value.copy()
        if is_tracked(value):
            for name, item in value.items():
                if type(item) not in SCALARS:
                    copy[name] = _copy_of_json(item)
        return copy

    if type(value) is not list:
        return to_json(value)
    if are_many_dicts(value) and not any(map(is_tracked, value)):
        return list(map(dict.copy, value))
    return [item if type(item) in SCALARS else _copy_of_json(item) for item in value]


# Keeps a document's `ttl` from spreading to a copy with another id, such as an order that is made from a cart.


class _StoredTtl(int):
    """A `ttl` that was read from the store. Copying the document with `|`, `**` or `dict` preserves this object."""

    document_id: str


class _ExpiringDocument(dict[str, Any]):
    """Returns a plain number when the handler asks for `ttl` by name, so that an explicit copy takes effect."""

    def __getitem__(self, name: str) -> Any:
        return _plain(super().__getitem__(name))

    def get(self, name: str, default: Any = None) -> Any:
        return _plain(super().get(name, default))

    def pop(self, name: str, *default: Any) -> Any:
        return _plain(super().pop(name, *default))


def _with_ttl_tied_to_id(document: dict[str, Any]) -> dict[str, Any]:
    seconds = document.get(TTL)
    if not isinstance(seconds, int) or seconds <= 0:
        return document

    ttl = _StoredTtl(seconds)
    ttl.document_id = document["id"]
    return _ExpiringDocument(document | {TTL: ttl})


def _has_inherited_ttl(document: object, id: str) -> bool:
    """Return whether `ttl` was copied along with the other fields from a document that has a different id."""
    fields = getattr(document, "model_extra", document)  # A pydantic model keeps undeclared fields there.
    ttl = dict.get(fields, TTL) if isinstance(fields, dict) else None
    return isinstance(ttl, _StoredTtl) and ttl.document_id != id


def _plain(value: Any) -> Any:
    return int(value) if isinstance(value, _StoredTtl) else value
