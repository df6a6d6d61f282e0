"""Queries across the partitions of a `MemoryStore`."""

import json

from shared.stores.items import document_of


def documents_with(memory, field, value=None):
    """Return the unexpired documents whose field is this text, or any text if `value` is None."""
    versions = [memory._unexpired(documents, id) for documents in memory._partitions.values() for id in documents]
    stored = [document_of(json.loads(version.text), version.etag) for version in versions if version]
    with_text = [document for document in stored if isinstance(document.body.get(field), str)]
    return [document for document in with_text if value in (None, document.body[field])]


class MemoryQueries:
    """Answers the sample's queries from memory. `store_of` returns the `MemoryStore` of a container's name."""

    def __init__(self, store_of):
        self._store_of = store_of

    async def lowest(self, container, field, *, above, below):
        return min((value for value in self._values(container, field) if above < value < below), default=None)

    async def highest(self, container, field):
        return max(self._values(container, field), default=None)

    async def having(self, container, field, value):
        for document in documents_with(self._store_of(container.name), field, value):
            yield document

    def _values(self, container, field):
        return [document.body[field] for document in documents_with(self._store_of(container.name), field)]
