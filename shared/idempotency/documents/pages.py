"""Defines the order and the cursor of `store.page`.

Documents are sorted by one field and then by id, so each has its own position. A cursor is the position of a page's
last document. It holds neither the partition nor the filter, so a client that forges one only starts elsewhere in a
list that it may read anyway.
"""

import base64
import math
from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from enum import IntEnum
from typing import NamedTuple, Protocol, Self

from ..errors import Malformed
from ..markers.marker import FIELD
from ..storage.partition_key import field_at
from ..storage.store import COSMOS_FIELDS, TTL, Document, Where

SORTED_CHARACTERS = 256
"""Only this many characters of a string decide its place, so that every position fits into a cursor."""
MAX_CURSOR = 3000
"""The most characters of a cursor. The longest string and the longest id together need 2,732."""
_SEPARATOR = b"\xff"
"""UTF-8 never contains this byte. JSON would take six bytes for a control character, and overflow a URL."""
_UNSORTABLE = COSMOS_FIELDS | {TTL, FIELD}


@dataclass(frozen=True, slots=True)
class Page:
    """A part of a sorted list, with its `documents` and the cursor of the `next` page."""

    documents: Sequence[Document]
    """The documents, in order."""
    next: str | None
    """Pass this as `after=` to get the next page. It is safe in a URL, and None on the last page."""


class Kind(IntEnum):
    """The kinds of value in Cosmos DB's order. Only numbers and strings are ordered within their kind."""

    MISSING = 0
    NULL = 1
    FALSE = 2
    TRUE = 3
    NUMBER = 4
    STRING = 5
    ARRAY = 6
    OBJECT = 7


class SortKey(NamedTuple):
    """The part of a field's value that decides its place. Documents with equal keys are a *tie*."""

    kind: Kind
    value: float | str = ""


class Position(NamedTuple):
    key: SortKey
    id: str


@dataclass(frozen=True, slots=True)
class Order:
    """How a list is sorted, and the position after which a page begins."""

    path: Sequence[str]
    descending: bool
    after: Position | None

    @classmethod
    def parse(cls, order_by: str, cursor: str | None) -> Self:
        """Raises `ValueError` for an invalid field, and `Malformed` for an invalid cursor."""
        path = order_by.removeprefix("-").split(".") if isinstance(order_by, str) else [""]
        if not all(path):
            raise ValueError('`order_by` must name one field. Write "at", "-at" or "guest.name".')
        if path[0] in _UNSORTABLE:
            raise ValueError(f"`page` cannot sort by the reserved field {path[0]!r}. Store a field of your own.")

        after = None if cursor in (None, "") else _position_in(cursor)
        return cls(path, order_by.startswith("-"), after)

    def position(self, document: Document) -> Position:
        return Position(_sort_key(field_at(document.body, self.path, ...)), document.id)

    def first(self, documents: Iterable[Document], limit: int) -> list[Document]:
        """Return the first `limit` of these documents that follow the cursor, in order."""
        return sorted(filter(self._follows_cursor, documents), key=self.position, reverse=self.descending)[:limit]

    def _follows_cursor(self, document: Document) -> bool:
        if self.after is None:
            return True
        position = self.position(document)
        return position < self.after if self.descending else position > self.after


class SortedStore(Protocol):
    """A store that reads a partition in order."""

    async def find_sorted(self, partition: str, where: Where, order: Order, *, limit: int) -> Sequence[Document]:
        """Return `order.first` of the documents that `find` would return. Raises `TransientFailure`."""
        ...


def cursor_of(position: Position) -> str:
    kind, value = position.key
    encoded = _SEPARATOR.join(str(part).encode() for part in (kind, value, position.id))
    return base64.urlsafe_b64encode(encoded).decode().rstrip("=")


def _position_in(cursor: object) -> Position:
    """Raises `Malformed` for anything that `cursor_of` cannot have returned. The error does not quote the cursor."""
    if isinstance(cursor, str):
        if len(cursor) > MAX_CURSOR:
            raise Malformed(f"The cursor has {len(cursor)} characters; the limit is {MAX_CURSOR}.")

        with suppress(ValueError):
            kind, value, id = (part.decode() for part in base64.urlsafe_b64decode(cursor + "==").split(_SEPARATOR))
            position = Position(_parsed_key(Kind(int(kind)), value), id)
            if cursor_of(position) == cursor:
                return position

    raise Malformed("The cursor is invalid. Pass the `next` of an earlier page unchanged.")


def _parsed_key(kind: Kind, text: str) -> SortKey:
    if kind is Kind.STRING:
        return _sort_key(text)
    if kind is not Kind.NUMBER:
        return SortKey(kind)

    if not math.isfinite(number := float(text)):
        raise ValueError("JSON has no such number.")
    return _sort_key(number)


def _sort_key(value: object) -> SortKey:
    """`...` stands for a missing field."""
    match value:
        case str():
            return SortKey(Kind.STRING, value[:SORTED_CHARACTERS])
        case bool():
            return SortKey(Kind.TRUE if value else Kind.FALSE)
        case int() | float():
            return SortKey(Kind.NUMBER, float(value))
        case list():
            return SortKey(Kind.ARRAY)
        case dict():
            return SortKey(Kind.OBJECT)
    return SortKey(Kind.NULL if value is None else Kind.MISSING)
