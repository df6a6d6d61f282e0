"""Keeps a document's `ttl` from spreading to a copy with another id, such as an order that is made from a cart."""

from typing import Any

from ..storage.store import TTL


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


def with_ttl_tied_to_id(document: dict[str, Any]) -> dict[str, Any]:
    if not isinstance(seconds := document.get(TTL), int) or seconds <= 0:
        return document
    ttl = _StoredTtl(seconds)
    ttl.document_id = document["id"]
    return _ExpiringDocument(document | {TTL: ttl})


def has_inherited_ttl(document: object, id: str) -> bool:
    """Return whether `ttl` was copied along with the other fields from a document that has a different id."""
    fields = getattr(document, "model_extra", document)  # A pydantic model keeps undeclared fields there.
    ttl = dict.get(fields, TTL) if isinstance(fields, dict) else None
    return isinstance(ttl, _StoredTtl) and ttl.document_id != id


def _plain(value: Any) -> Any:
    return int(value) if isinstance(value, _StoredTtl) else value
