"""Checks that the queries of one or more runs all have their earlier results, at one moment.

One request for each query would not show that. A document that moves from one result to another could hide between two
requests, so a single request asks for everything that any of the queries matches.

The database can still split its answer into pages, between which a match can move. Such an answer counts only if the
next one is equal. A match can escape both answers, but refusing every split answer would stall a large scan for good.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property

from ..database.store import AnyOf, Document, SeparatePages, Store, Where
from .filters import forms_of, matches


@dataclass(frozen=True)
class Query:
    """A filter, and the stored documents that it found."""

    where: Where
    limit: int
    found: Sequence[Document]

    @cached_property
    def etags(self) -> Mapping[str, str]:
        return _etags_of(self.found)

    @property
    def is_complete(self) -> bool:
        """Whether these were all matches. Otherwise the run has only learnt that there are too many."""
        return len(self.found) < self.limit


def versions_checked_by(queries: Iterable[Query]) -> set[tuple[str, str]]:
    """Return the ids and ETags that `changed_match` confirms, and that therefore need no read of their own."""
    return {version for query in queries if query.is_complete for version in query.etags.items()}


async def changed_match(store: Store, partition: str, queries: Iterable[Query], bookmark: str | None) -> str | None:
    """Return the id of a document that gives a query another result now, or None if there is none."""

    async def current(filters: Sequence[Where], limit: int) -> Sequence[Document]:
        return await store.find(partition, AnyOf(filters), limit=limit, bookmark=bookmark)

    distinct = _distinct(queries)
    complete = [query for query in distinct if query.is_complete]
    if changed := _disagreement(complete):
        return changed

    # A truncated result only has to be truncated again. It need not have the same documents.
    to_repeat: list[tuple[Sequence[Where], int, Mapping[str, str]]] = []
    for query in distinct:
        if not query.is_complete:
            found = await current([query.where], query.limit)
            etags = _etags_of(found)
            if len(etags) < query.limit:
                return changed_version(query.etags, etags)
            if len(distinct) > 1 or isinstance(found, SeparatePages):
                to_repeat.append(([query.where], query.limit, etags))

    if complete:
        expected = dict(versions_checked_by(complete))
        filters = [query.where for query in complete]
        found = await current(filters, len(expected) + 1)
        if changed := changed_version(expected, _etags_of(found)):
            return changed
        if isinstance(found, SeparatePages):
            to_repeat.insert(0, (filters, len(expected) + 1, expected))

    # Documents that have the same ETags before and after the other requests have matched in between.
    for repeated, limit, etags in to_repeat:
        if changed := changed_version(etags, _etags_of(await current(repeated, limit))):
            return changed
    return None


def changed_version(before: Mapping[str, str], now: Mapping[str, str]) -> str | None:
    """Return the first id that is new, is gone, or has another ETag."""
    changed = before.items() ^ now.items()
    return min(changed)[0] if changed else None


def _disagreement(queries: Sequence[Query]) -> str | None:
    """Return the id of a document that one query has found, and another has missed or found in another version.

    The response to the combined request cannot show this, because it does not say which filter a document matches.
    """
    if len(queries) < 2:
        return None

    versions = {(document.id, document.etag): document.whole for query in queries for document in query.found}
    for query in queries:
        for (id, etag), body in versions.items():
            if query.etags.get(id) != etag and (id in query.etags or matches(body, query.where)):
                return id
    return None


def _distinct(queries: Iterable[Query]) -> list[Query]:
    """Keep one of the queries that have the same filter and result. The runs of a group often have."""
    distinct: dict[object, Query] = {}
    for query in queries:
        filter_text = repr([(field, forms_of(value)) for field, value in query.where.items()])
        limit = None if query.is_complete else query.limit
        distinct.setdefault((filter_text, limit, frozenset(query.etags.items())), query)
    return list(distinct.values())


def _etags_of(documents: Iterable[Document]) -> Mapping[str, str]:
    return {document.id: document.etag for document in documents}
