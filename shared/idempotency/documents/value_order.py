"""Puts a page of times or decimals in the order of their values.

A store sorts both as text, so `99.00` follows `1200.00`, and `10:00+01:00` follows `09:30Z`. If a page shows that its
list may be of that kind, a list of up to 1,000 documents is read whole and sorted here. A longer one stays in the order
of its texts, and is refused if that can be seen to be wrong.
"""

from collections.abc import Sequence
from dataclasses import replace
from datetime import datetime, timedelta
from decimal import Decimal
from itertools import pairwise
from typing import Any

from ..database.store import Document, Where
from ..errors import Malformed
from .filters import MAX_FOUND
from .pages import Kind, Order, Page, SortedStore, value_of

_TOLERANCE = timedelta(seconds=1)
"""As text, a whole second follows its fractions. That is no reason to refuse a long list."""


async def page_of(store: SortedStore, partition: str, where: Where, order: Order, limit: int) -> Page:
    """Return a page in the order of its values, or raise `ValueError` if it can be seen to be in another."""
    found = [] if order.by_value else await store.find_sorted(partition, where, order, limit=limit + 1)

    if order.by_value or _is_doubtful(_texts_in(found, order), order):
        whole = found
        if order.after or len(found) > limit:
            from_start = Order(order.path, order.descending)
            whole = await store.find_sorted(partition, where, from_start, limit=MAX_FOUND + 1)

        if _can_go_on_by_value(whole, order):
            order = replace(order, by_value=True)
            found = order.first(whole, limit + 1)
        elif order.by_value:
            raise Malformed("The cursor is outdated, because the list has changed too much. Begin the list again.")
        elif _is_disordered(_values_of(_texts_in([*whole, *found], order)), _TOLERANCE):
            raise ValueError(
                f"`page` cannot put this list in order, because {'.'.join(order.path)!r} holds decimals, or times of "
                "several zones, which do not sort as text. Store whole cents, and time.astimezone(UTC)."
            )

    return Page(found[:limit], order.cursor_after(found[limit - 1]) if len(found) > limit else None)


def _texts_in(documents: Sequence[Document], order: Order) -> list[str]:
    """Return the strings among the sort values of the cursor and these documents, in ascending order."""
    positions = filter(None, (order.after, *map(order.position, documents)))
    return sorted(str(key.value) for key, _ in positions if key.kind is Kind.STRING)


def _values_of(texts: Sequence[str]) -> list[Any]:
    """Return the values of these texts if all are times, or all are decimals. Digits without any point may be codes."""
    values = list(map(value_of, texts))
    kinds = set(map(type, values))
    return values if kinds == {datetime} or (kinds == {Decimal} and "." in "".join(texts)) else []


def _is_doubtful(texts: Sequence[str], order: Order) -> bool:
    """Return whether these texts suggest that their list does not sort as text."""
    values = _values_of(texts)
    if not values:
        # The first page of 90, 80 and 100.50 can show only whole numbers. Later pages follow what it has found out.
        may_be_amounts = bool(texts) and all(isinstance(value_of(text), Decimal) for text in texts)
        return may_be_amounts and not order.after and order.path != ["id"]
    if isinstance(values[0], Decimal):
        return True
    return len({time.utcoffset() for time in values}) > 1 or _is_disordered(values, timedelta())


def _is_disordered(values: Sequence[Any], tolerance: timedelta) -> bool:
    return any(low > high and (isinstance(low, Decimal) or low - high >= tolerance) for low, high in pairwise(values))


def _can_go_on_by_value(whole: Sequence[Document], order: Order) -> bool:
    """Return whether the rest of the list can be sorted here, without a document repeating or going missing."""
    if len(whole) > MAX_FOUND or not _values_of(_texts_in(whole, order)):
        return False

    by_value = replace(order, by_value=True)
    return all(order.follows_cursor(document) == by_value.follows_cursor(document) for document in whole)
