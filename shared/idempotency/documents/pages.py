"""Defines the order and the cursor of `store.page`.

Documents are sorted by one field and then by id, so each has its own position. A cursor is the position of a page's
last document. It holds neither the partition nor the filter, so a client that forges one only starts elsewhere in a
list that it may read anyway.
"""

import base64
import json
import math
import re
from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from datetime import datetime
from decimal import Decimal
from enum import IntEnum
from typing import NamedTuple, Protocol, Self, cast
from zlib import crc32

from ..database.partition_key import field_at
from ..database.store import COSMOS_FIELDS, TTL, Document, Where
from ..errors import Malformed
from ..markers.marker import FIELD

SORTED_CHARACTERS = 256
"""Only this many characters of a string decide its place, so that every position fits into a cursor."""
MAX_CURSOR = 3000
"""The most characters of a cursor. The longest string and the longest id together need 2,747."""
_SEPARATOR = b"\xff"
"""UTF-8 never contains this byte. JSON would take six bytes for a control character, and overflow a URL."""
_UNSORTABLE = COSMOS_FIELDS | {TTL, FIELD}
_TIME = re.compile(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d+)?(Z|[+-]\d\d:\d\d)", re.ASCII)
_DECIMAL = re.compile(r"-?(0|[1-9]\d*)(\.\d+)?(E[+-]\d{1,3})?", re.ASCII)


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
    after: Position | None = None
    by_value: bool = False
    """Whether texts are sorted as the times or decimals that they stand for. No store is asked for such an order."""

    @classmethod
    def parse(cls, order_by: str, cursor: str | None) -> Self:
        """Raises `ValueError` for an invalid field, and `Malformed` for an invalid cursor."""
        path = order_by.removeprefix("-").split(".") if isinstance(order_by, str) else [""]
        if not all(path):
            raise ValueError('`order_by` must name one field. Write "at", "-at" or "guest.name".')
        if path[0] in _UNSORTABLE:
            raise ValueError(f"`page` cannot sort by the reserved field {path[0]!r}. Store a field of your own.")

        order = cls(path, order_by.startswith("-"))
        return order if cursor in (None, "") else order._continued(cursor)

    def cursor_after(self, document: Document) -> str:
        return replace(self, after=self.position(document))._cursor()

    def position(self, document: Document) -> Position:
        return Position(_sort_key(field_at(document.body, self.path, ...)), document.id)

    def first(self, documents: Iterable[Document], limit: int) -> list[Document]:
        """Return the first `limit` of these documents that follow the cursor, in order."""
        rest = filter(self.follows_cursor, documents)
        return sorted(rest, key=lambda document: self._rank(self.position(document)), reverse=self.descending)[:limit]

    def follows_cursor(self, document: Document) -> bool:
        if self.after is None:
            return True
        rank = self._rank(self.position(document))
        return rank < self._rank(self.after) if self.descending else rank > self._rank(self.after)

    def _rank(self, position: Position) -> tuple[object, ...]:
        (kind, value), id = position
        return kind, value_of(value) if self.by_value and kind is Kind.STRING else value, id  # type: ignore[arg-type]

    def _cursor(self) -> str:
        """The checksum shows a cursor that was cut short, or that belongs to another order."""
        key, id = cast(Position, self.after)
        parts = [str(part) for part in (int(self.by_value), *key, id)]
        checksum = crc32(json.dumps([self.path, self.descending, parts]).encode())

        encoded = _SEPARATOR.join(part.encode() for part in (*parts, f"{checksum:08x}"))
        return base64.urlsafe_b64encode(encoded).decode().rstrip("=")

    def _continued(self, cursor: object) -> Self:
        """Raises `Malformed` for anything that `cursor_after` cannot have returned. The error does not quote it."""
        if isinstance(cursor, str):
            if len(cursor) > MAX_CURSOR:
                raise Malformed(f"The cursor has {len(cursor)} characters; the limit is {MAX_CURSOR}.")

            with suppress(ValueError):
                parts = base64.urlsafe_b64decode(cursor + "==").split(_SEPARATOR)
                by_value, kind, value, id, _ = map(bytes.decode, parts)
                order = replace(self, after=Position(_parsed_key(Kind(int(kind)), value), id), by_value=by_value == "1")
                if order._cursor() == cursor:
                    return order

        raise Malformed("The cursor is invalid. Pass the `next` of an earlier page unchanged, with the same order.")


class SortedStore(Protocol):
    """A store that reads a partition in order."""

    async def find_sorted(self, partition: str, where: Where, order: Order, *, limit: int) -> Sequence[Document]:
        """Return `order.first` of the documents that `find` would return. Raises `TransientFailure`.

        A database may compare strings by their UTF-16 units instead of their code points.
        """
        ...


def value_of(text: str) -> datetime | Decimal | None:
    """Return the decimal, or the time with a zone, that a text stands for."""
    if _TIME.fullmatch(text):
        with suppress(ValueError):
            return datetime.fromisoformat(text)
    return Decimal(text) if _DECIMAL.fullmatch(text) else None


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
