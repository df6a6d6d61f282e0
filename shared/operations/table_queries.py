"""Runs the operator queries on Table storage, which has no secondary indexes: queries across partitions are scans."""

import asyncio
from collections.abc import AsyncGenerator, Collection
from contextlib import aclosing
from datetime import datetime
from itertools import batched
from typing import Any

from ..idempotency.ordering.sessions import AWAITED
from ..stores.table_rows import FIRST_MARKER, MESSAGE_ID, SCHEMA, VERSION, encode_key, row_key
from .cosmos_queries import MAX_RESULTS, CosmosQueries, Stored
from .errors import ServiceUnavailable

_IDS_IN_A_FILTER = 14
"""The most ids in one query filter.

A filter allows 15 comparisons (Microsoft Learn, "Querying tables and entities"), and every query already uses one to
check the row's schema version.
"""
_RATE_SECONDS = 5.0
"""The timeout in seconds for the table scan that measures throughput for the console's overview page."""


class Queries(CosmosQueries):
    """Queries a storage table or a Cosmos DB container, depending on which of them the `container` argument names.

    When a table is scanned, the timeout applies to each page of results separately.
    """

    async def by_id(self, container: str, ids: Collection[str]) -> list[Stored]:
        if not self._is_table(container):
            return await super().by_id(container, ids)
        found = []
        for some in batched(sorted(ids), _IDS_IN_A_FILTER):
            found += await self._newest(container, " or ".join(f"RowKey eq '{row_key(id)}'" for id in some))
        return found

    def indexes_message_ids(self, container: str) -> bool:
        """Whether `by_message_id` can search all markers, not only recent ones. For a table it can, by scanning."""
        return self._is_table(container) or super().indexes_message_ids(container)

    async def by_message_id(self, container: str, message_id: str, limit: int) -> list[Stored]:
        if not self._is_table(container):
            return await super().by_message_id(container, message_id, limit)
        return await self._newest(container, f"{MESSAGE_ID} eq '{encode_key(message_id)}'", limit)

    async def newest(self, container: str, partition: str, limit: int) -> list[Stored]:
        if not self._is_table(container):
            return await super().newest(container, partition, limit)
        try:
            key = encode_key(self._key(container).text(partition))
        except ValueError:
            return []
        return await self._newest(container, f"PartitionKey eq '{key}'", limit)

    async def published(self, container: str, partition: str, keys: Collection[str], limit: int) -> list[Stored]:
        return [] if self._is_table(container) else await super().published(container, partition, keys, limit)

    async def scan(self, container: str, partition: str | None) -> AsyncGenerator[Stored]:
        if not self._is_table(container):
            async with aclosing(super().scan(container, partition)) as documents:
                async for each in documents:
                    yield each
            return
        where = f"RowKey lt '{FIRST_MARKER}'"
        if partition is not None:
            where += f" and PartitionKey eq '{encode_key(self._key(container).text(partition))}'"
        async with aclosing(self._scan(container, where)) as pages:
            async for page in pages:
                for each in page:
                    yield each

    async def blocked_sessions(self, container: str, id: str) -> list[Stored]:
        if not self._is_table(container):
            return await super().blocked_sessions(container, id)
        pages = self._scan(container, f"RowKey eq '{row_key(id)}'")
        return [each async for page in pages for each in page if each.body.get(AWAITED)][:MAX_RESULTS]

    async def with_prefix(self, container: str, prefix: str, limit: int) -> list[Stored]:
        if not self._is_table(container):
            return await super().with_prefix(container, prefix, limit)
        return await self._newest(container, f"RowKey ge '{row_key(prefix)}' and RowKey lt '{row_key(prefix)}~'", limit)

    async def processed_since(
        self, container: str, since: datetime, limit: int, consumer: str | None = None
    ) -> list[tuple[str, datetime]]:
        if not self._is_table(container):
            return await super().processed_since(container, since, limit, consumer)
        try:
            async with asyncio.timeout(_RATE_SECONDS):
                where = "Timestamp ge @since"
                written = await self._newest(container, where, limit, markers=True, consumer=consumer, since=since)
        except TimeoutError:
            raise ServiceUnavailable(
                f"Scanning table {container} took more than {_RATE_SECONDS:g} s. See the workbook for its rates."
            ) from None
        markers = filter(None, (each.marker for each in written))
        return [(marker.consumer, marker.processed_at) for marker in markers if marker.processed_at >= since]

    def _is_table(self, name: str) -> bool:
        return name in self._runtime.declarations.tables

    async def _newest(
        self,
        table: str,
        where: str,
        limit: int = MAX_RESULTS,
        *,
        markers: bool = False,
        consumer: str | None = None,
        **values: Any,
    ) -> list[Stored]:
        """Return the newest documents that match `where`.

        If `markers` is true, only documents with a deduplication marker are returned: those of `consumer`, if given.
        """
        found: list[Stored] = []
        async for page in self._scan(table, where, **values):
            found += (
                each for each in page if not markers or (each.marker and consumer in (None, each.marker.consumer))
            )
            found = sorted(found, key=lambda each: each.written_at, reverse=True)[:limit]
        return found

    async def _scan(self, table: str, where: str, **values: Any) -> AsyncGenerator[list[Stored]]:
        async with self._calling():
            store = self._runtime.table(table)
        query = store.requests.pages("scan", f"{SCHEMA} eq {VERSION} and ( {where} )", parameters=values)
        async with aclosing(query) as pages:
            while True:
                async with self._calling():
                    rows, following = await anext(pages)
                    bodies = [
                        {**document.whole, "_ts": row.written_at.timestamp(), "_etag": document.etag}
                        for row in rows
                        if (document := row.document(store.clock.now()))
                    ]
                yield [found for body in bodies if (found := self._located(table, body))]
                if not following:
                    return
