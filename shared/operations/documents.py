"""Reads an app's business documents as a handler sees them."""

from typing import Any

from ..app import Service
from ..idempotency import Document
from ..idempotency.documents.filters import matches
from ..idempotency.markers.marker import FIELD
from .services import Services


async def read_document(services: Services, container: str, partition: str, id: str) -> dict[str, Any] | None:
    """Return a document, or None if it is missing, deleted, expired or one of the library's own.

    `container` is the declared name. Raises `InvalidRequest` or `ServiceUnavailable`.
    """
    async with services.calling(Service.COSMOS):
        document = await services.runtime.stores[container].read(partition, id)
    return _as_handler_sees(document) if document else None


def _as_handler_sees(document: Document) -> dict[str, Any] | None:
    if not matches(document.body, {}):  # An empty filter selects every business document.
        return None
    return {name: value for name, value in document.whole.items() if name != FIELD}
