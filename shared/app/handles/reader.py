"""The store that `Container.store` returns. It reads only the app's own documents and fields."""

from collections.abc import Collection, Mapping
from dataclasses import dataclass, replace
from functools import partial
from inspect import iscoroutine
from typing import Any, cast

from ...idempotency import Document, Store
from ...idempotency.database.partition_key import ImpossibleValue, PartitionKey
from ...idempotency.database.store import Where
from ...idempotency.diagnostics.awaited_reads import PendingRead, check_may_read, is_checking_access
from ...idempotency.documents.filters import check_page_filter, check_store_filter, filter_of, find_within, matches
from ...idempotency.documents.pages import Order, Page, SortedStore
from ...idempotency.documents.value_order import page_of
from ...idempotency.errors import TooLarge, Unstorable
from ...idempotency.markers.marker import FIELD
from ...idempotency.markers.state_records import holds_state
from ...idempotency.markers.tombstones import marker_field
from ...stores.items import check_id, check_partition
from ..messages.fields import key_value
from .access import Read, access_to_container, running_loop
from .context import handler_scope


@dataclass(frozen=True, slots=True)
class Reader:
    """Reads a container's documents. Its methods block in a `def` function, and are awaited in an async one.

    A dependency can carry this object into a handler, so every call looks for the handler or the app again.
    """

    _container: object
    _name: str
    _key: PartitionKey
    _indexed: Collection[str] | None
    """The index paths of a container, or None for a table, which needs none."""

    def __post_init__(self) -> None:
        if not handler_scope():
            access_to_container(self._container, self._name)  # Raises at once if no app has the container.

    def read(self, partition: object, id: str) -> Any:
        if not isinstance(id, str):
            raise TypeError(f"The id must be a string, not {type(id).__name__}. Convert it with str(...).")
        return self._run(partial(_read, partition=self._text(partition), id=id))

    def find(self, partition: object, where: Mapping[str, object], *, limit: int | None = None) -> Any:
        converted = filter_of(where)
        check_store_filter(converted, limit)
        return self._run(partial(_find, partition=self._text(partition), where=converted, limit=limit))

    def page(
        self,
        partition: object,
        where: Mapping[str, object],
        *,
        order_by: str,
        limit: int = 100,
        after: str | None = None,
    ) -> Any:
        order = Order.parse(order_by, after)
        path = f"/{'/'.join(order.path)}/?"
        if self._indexed is not None and path not in ("/id/?", *self._indexed):
            raise ValueError(
                f"Cosmos DB sorts only by an indexed field. Add {path!r} to indexed= of container {self._name!r}."
            )

        converted = filter_of(where)
        check_page_filter(converted, limit)
        return self._run(partial(_page, partition=self._text(partition), where=converted, order=order, limit=limit))

    def _run(self, read: Read) -> Any:
        check_may_read()

        scope = handler_scope()
        if scope and scope.thread:
            return scope.thread.request(partial(read, scope.stores[self._name]))
        if scope and running_loop():
            return PendingRead(read(scope.stores[self._name]))

        # Any other thread blocks, also that of a callback or of a handler's `asyncio.to_thread`.
        result = access_to_container(self._container, self._name).read(self._name, read)
        return PendingRead(result) if iscoroutine(result) else result

    def _text(self, partition: object) -> str | None:
        """Return the partition's stored form, or None for a value that no partition can have.

        Such a value often comes from a URL, which should get a 404.
        """
        try:
            if partition is None and handler_scope():
                raise Unstorable("The partition is missing.")
            if type(partition) is str:
                check_partition(partition)
            text = self._key.text(key_value(partition))
            check_partition(text)
        except (ImpossibleValue, Unstorable, TooLarge, UnicodeEncodeError) as error:
            # A handler would take a missing field of its message for a missing document.
            if handler_scope() and not is_checking_access():
                raise Unstorable(f"No partition can have this value of type {type(partition).__name__}.") from error
            return None
        except ValueError as error:
            if isinstance(partition, str):
                raise
            raise TypeError(str(error)) from None
        return text


async def _read(store: Store, partition: str | None, id: str) -> Document | None:
    if partition is None or not _is_possible_id(id):
        return None

    document = await store.read(partition, id)
    is_apps_own = document is not None and matches(document.body, {})
    return _without_marker(document) if document and is_apps_own else None


async def _find(store: Store, partition: str | None, where: Where, limit: int | None) -> list[Document]:
    if partition is None:
        return []
    found = await find_within(limit, partial(store.find, partition, where))
    return [_without_marker(document) for document in found]


async def _page(store: Store, partition: str | None, where: Where, order: Order, limit: int) -> Page:
    if partition is None:
        return Page([], None)

    page = await page_of(cast(SortedStore, store), partition, where, order, limit)
    return Page([_without_marker(document) for document in page.documents], page.next)


def _is_possible_id(id: str) -> bool:
    try:
        check_id(id)
    except (Unstorable, UnicodeEncodeError):
        return False
    return True


def _without_marker(document: Document) -> Document:
    if not (marker_field(document.body) or holds_state(document.body)):
        return document
    return replace(document, body={name: value for name, value in document.body.items() if name != FIELD})
