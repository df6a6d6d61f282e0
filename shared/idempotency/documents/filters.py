"""Defines the filter of `work.find`, which compares the fields of business documents as Cosmos DB does."""

from ..errors import Unstorable
from ..markers.tombstones import is_tombstone
from ..storage.partition_key import MAX_EXACT_INTEGER, field_at
from ..storage.store import Body, Where
from .ids import is_reserved

MAX_FOUND = 1000
"""The maximum number of documents that one `find` returns. They all stay in memory until the commit."""
_MAX_FIELDS = 10
LIBRARY_TYPES = ("version", "line")
"""The `type` values of the library's own documents.

Handlers may use these types too, so a document is the library's only if it also has a `consumer` field and its id
starts with the type.
"""
_ABSENT = object()


def check_filter(where: Where, limit: int) -> None:
    """Raises `ValueError` or `TypeError` for a filter that no store can run."""
    if type(limit) is not int or not 1 <= limit <= MAX_FOUND:
        raise ValueError(f"The limit of `find` must be 1 to {MAX_FOUND}, not {limit!r}.")
    if len(where) > _MAX_FIELDS:
        raise ValueError(f"`find` compares at most {_MAX_FIELDS} fields, not {len(where)}.")
    for field, value in where.items():
        if not isinstance(field, str) or not all(field.split(".")):
            raise ValueError(f'Invalid field {field!r} in `find`. Write "status" or "guest.name".')
        if not isinstance(value, str | int | float | None):
            raise TypeError(f"`find` compares strings, numbers, booleans and None; {field} is {type(value).__name__}.")
        if isinstance(value, int | float) and not abs(value) <= MAX_EXACT_INTEGER:
            raise Unstorable(f"`find` compares numbers between -2^53 and 2^53; {field} is outside that range.")


def matches(body: Body, where: Where) -> bool:
    """Return whether `find` selects this document. A missing field equals no value, and `true` does not equal 1."""
    found = ((field_at(body, field.split("."), _ABSENT), value) for field, value in where.items())
    equal = all(stored == value and isinstance(stored, bool) == isinstance(value, bool) for stored, value in found)
    return equal and not _belongs_to_library(body)


def _belongs_to_library(body: Body) -> bool:
    id, kind = str(body["id"]), body.get("type")
    bookkeeping = kind in LIBRARY_TYPES and id.startswith(f"{kind}-") and "consumer" in body
    return bookkeeping or is_reserved(id) or is_tombstone(body)
