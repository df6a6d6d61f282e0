"""Reads an app's business documents as a handler sees them."""

import asyncio
import json
from collections.abc import Sequence
from contextlib import aclosing, suppress
from dataclasses import dataclass
from typing import Any

from ...app import Service, SettingsError
from ...app.declarations.setting_names import resolve
from ...app.once.declaration import DEFAULT_TABLE
from ...idempotency import Document, TooLarge
from ...idempotency.database.ids import is_reserved
from ...idempotency.database.partition_key import PartitionKey
from ...idempotency.documents.filters import matches
from ...idempotency.markers.marker import FIELD
from ...stores.items import check_id, check_partition, document_of
from ..environment.services import Services
from ..errors import Gaps, InvalidRequest
from ..text import as_json

_SEARCH_SECONDS = 20.0
"""The time limit for one list. A container can hold millions of the library's documents among a few of the app's."""
_PREVIEW_LENGTH = 200


@dataclass(frozen=True, slots=True)
class Listed:
    partition: str
    id: str
    document: dict[str, Any]


@dataclass(frozen=True, slots=True)
class Listing:
    documents: Sequence[Listed]
    """Sorted by partition and id."""
    has_more: bool
    """Whether the list reached its limit, and further documents exist."""


def container_names(services: Services) -> list[str]:
    """Return the declared names of the containers and tables that can hold business documents."""
    return [name for name, each in services.runtime.declarations.containers.items() if each != DEFAULT_TABLE]


def declared_container(services: Services, name: str) -> str:
    """Return a container's declared name. One that is declared as `%Setting%` is also found by its name in Azure."""
    names = container_names(services)
    if name in names:
        return name
    for declared in names:
        with suppress(SettingsError):
            if resolve(declared, services.target.settings) == name:
                return declared
    valid = f"Use one of: {', '.join(names)}." if names else "Declare one with app.container or app.table."
    raise InvalidRequest(f"The app has no container or table {name!r} for documents. {valid}")


def document_in(services: Services, name: str) -> tuple[str, str, str]:
    """Split `CONTAINER/PARTITION/ID`, the name that a document has in the audit trail. No id has a slash.

    Any other name is returned as the id, with an empty container and partition.
    """
    container, _, rest = name.partition("/")
    partition, _, id = rest.rpartition("/")
    return (container, partition, id) if partition and container in services.runtime.stores else ("", "", name)


def key_of(services: Services, container: str) -> PartitionKey:
    return PartitionKey.parse(services.runtime.stores[container].partition_property)


def checked_partition(services: Services, container: str, text: str) -> str:
    """Return the canonical form of a partition key value that a user typed. Raises `InvalidRequest`."""
    try:
        check_partition(text)
        partition = key_of(services, container).text(text)
        check_partition(partition)  # A JSON array can hold an escaped surrogate.
    except UnicodeEncodeError:
        raise InvalidRequest("A partition key value must be valid Unicode.") from None
    except (ValueError, TooLarge) as error:
        raise InvalidRequest(f"Invalid partition for {container}. {error}") from None
    return partition


def checked_id(id: str) -> str:
    """Return a document id that a user typed. Raises `InvalidRequest`."""
    try:
        check_id(id)
    except UnicodeEncodeError:
        raise InvalidRequest("A document id must be valid Unicode.") from None
    except ValueError as error:
        raise InvalidRequest(str(error)) from None
    if is_reserved(id):
        raise InvalidRequest(f"Id {id!r} belongs to the library. Its markers and outbox are in the message history.")
    return id


async def read_document(services: Services, container: str, partition: str, id: str) -> dict[str, Any] | None:
    """Return a document, or None if it is missing, deleted, expired or one of the library's own.

    `container` is the declared name. Raises `InvalidRequest` or `ServiceUnavailable`.
    """
    async with services.calling(Service.COSMOS):
        document = await services.runtime.stores[container].read(partition, id)
    return _as_handler_sees(document) if document else None


async def list_documents(
    services: Services, container: str, partition: str | None, limit: int, gaps: Gaps, skip: int = 0
) -> Listing:
    """Return the first `limit` documents that the database finds in a partition, or in the whole container.

    The first `skip` documents are left out. If nothing has the partition, it is tried without its outer spaces.
    """
    found: list[Listed] = []
    seen = 0
    try:
        async with asyncio.timeout(_SEARCH_SECONDS), aclosing(services.queries(container).scan(partition)) as scan:
            async for stored in scan:
                document = _as_handler_sees(document_of(stored.body, etag=""))
                seen += document is not None
                if document and seen > skip:
                    found.append(Listed(stored.partition, stored.id, document))
                if len(found) > limit:
                    break
    except TimeoutError:
        advice = "Name a partition." if partition is None else "Get a document by its id."
        gaps.note(f"The search was stopped after {_SEARCH_SECONDS:g} s, so there may be more documents. {advice}")

    stripped = partition and partition.strip()
    if not seen and stripped and stripped != partition:
        return await list_documents(services, container, stripped, limit, gaps, skip)
    return Listing(sorted(found[:limit], key=lambda each: (each.partition, each.id)), len(found) > limit)


def as_text(document: object, *, ensure_ascii: bool = False) -> str:
    """Format a document as JSON that is safe to print."""
    return "\n".join(map(_printable, json.dumps(document, indent=2, ensure_ascii=ensure_ascii).split("\n")))


def preview(document: dict[str, Any], key: PartitionKey) -> str:
    """Format the start of a document on one line, without the fields that a list shows in columns of their own."""
    shown = {"id", *(level.names[0] for level in key.levels if len(level.names) == 1)}
    text = as_json({name: value for name, value in document.items() if name not in shown})
    return _printable(text if len(text) <= _PREVIEW_LENGTH else text[:_PREVIEW_LENGTH] + "...")


def _printable(line: str) -> str:
    """Escape unprintable characters as JSON does. Python's own escapes, such as `\\xa0`, would make it invalid."""
    if line.isprintable():
        return line
    return "".join(each if each.isprintable() else json.dumps(each)[1:-1] for each in line)


def _as_handler_sees(document: Document) -> dict[str, Any] | None:
    if not matches(document.body, {}):  # An empty filter selects every business document.
        return None
    return {name: value for name, value in document.whole.items() if name != FIELD}
