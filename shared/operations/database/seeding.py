"""Writes documents to local services, through the unit of work that a handler uses."""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any

from ...app import Service
from ...app.messages.json_reader import InvalidJson, read_json_file
from ...idempotency import CommitConflict, Create, Operation, Rejection, Replace
from ...idempotency.documents.filters import matches
from ...idempotency.documents.ids import document_id
from ...idempotency.documents.staging import Documents
from ...idempotency.storage.partition_key import PartitionKey, field_at
from ...stores import table_rows
from ...stores.items import RELAY_LIMITS, Intake, Limits
from ..environment.services import Services
from ..errors import InvalidRequest
from ..shown import CHANGED, Shown, version_of
from .documents import key_of, read_document

MAX_BYTES = 4 * 1024 * 1024
"""The largest input. It leaves room for the indentation of a document at the Cosmos DB limit of 2 MiB."""
_MAX_DOCUMENTS = 1_000
_ATTEMPTS = 5


@dataclass(frozen=True, slots=True)
class Written:
    partition: str
    id: str
    replaced: bool


def place_of(partition: str, id: str) -> str:
    """Return the key under which `Shown` has a document's version, which is `version_of` its fields."""
    return version_of(partition, id)


async def put_documents(
    services: Services, container: str, content: bytes, name: str = "The input", shown: Shown | None = None
) -> list[Written]:
    """Create or replace the documents in `content`, a JSON object or an array of them. Errors call it `name`.

    All are checked before the first is written. An entity keeps its marker. Raises `InvalidRequest` for a deployed
    environment, before any request is sent. With `shown`, only a document that is still as shown is replaced.
    """
    if services.target.is_deployed:
        raise InvalidRequest(
            f"Documents can be written only to services on this machine, but the target is {services.target}. Start"
            " `idempotent-consumers dev`, and omit --settings and --from-env."
        )
    documents, key = _parse(content, name), key_of(services, container)
    places: dict[tuple[str, str], dict[str, Any]] = {}
    prepared = []
    for number, document in enumerate(documents, 1):
        with _refusing(f"document {number} of {len(documents)}" if len(documents) > 1 else "the document"):
            partition, id = place = _place(document, key)
            if places.setdefault(place, document) is not document:
                raise ValueError(f"An earlier document has the same partition and the id {id!r}. Remove one of them.")
            prepared.append((partition, document, await _prepare(services, container, partition, document, shown)))
    written: list[Written] = []
    for partition, document, operations in prepared:
        try:
            written.append(await _commit(services, container, partition, document, operations, shown))
        except (CommitConflict, ValueError, Rejection) as error:
            raise InvalidRequest(
                f"Wrote {len(written):,} of {len(documents):,} documents. Document {document['id']!r} violates a unique"
                " key of the container, or a handler is changing it. Correct it, or try again."
            ) from error
    return written


def _parse(content: bytes, name: str) -> Sequence[Any]:
    if len(content) > MAX_BYTES:
        raise InvalidRequest(f"{name} is larger than {MAX_BYTES // 2**20} MiB. Split it.")
    try:
        value = read_json_file(content) if content.strip() else []
    except InvalidJson as error:
        raise InvalidRequest(f"{name}: {error} Expected one JSON object, or an array of them.") from None
    documents = value if isinstance(value, list) else [value]
    if not 0 < len(documents) <= _MAX_DOCUMENTS:
        raise InvalidRequest(
            f"{name} has {len(documents):,} documents. Expected one JSON object, or an array of up to"
            f" {_MAX_DOCUMENTS:,}."
        )
    return documents


@contextmanager
def _refusing(what: str) -> Iterator[None]:
    try:
        yield
    except (ValueError, Rejection) as error:
        raise InvalidRequest(f"Nothing was written, because {what} is invalid. {error}") from None


def _place(document: object, key: PartitionKey) -> tuple[str, str]:
    if not isinstance(document, dict):
        raise ValueError('It must be a JSON object, such as {"id": "total"}.')
    id = document_id(document.get("id"))
    for level in key.levels:
        value, kind = field_at(document, level.names), "a number" if level.numeric else "a non-empty string"
        if value in (None, "") or isinstance(value, str) == level.numeric:
            raise ValueError(f'It needs {kind} in "{".".join(level.names)}", because the partition key is {key}.')
    return key.of(document), id


async def _prepare(
    services: Services, container: str, partition: str, document: dict[str, Any], shown: Shown | None
) -> list[Operation]:
    """Return what a handler would commit after `get` and `upsert`. Raises `ValueError` or `Rejection`."""
    store = services.runtime.stores[container]
    declarations = services.runtime.declarations
    cosmos_limits = RELAY_LIMITS if container in declarations.relay_functions else Limits()
    intake = Intake(store.partition_property, table_rows.LIMITS if container in declarations.tables else cosmos_limits)
    intake.bodies(partition, [Create(document["id"], document)])
    work = Documents(store, partition, None)
    async with services.calling(Service.COSMOS):
        stored = await work.get(document["id"])
    if shown is not None:  # The commit depends on the ETag of the read above, so a later change is noticed too.
        await _require_as_shown(services, container, partition, document["id"], shown)
    work.upsert(document)
    if not all(matches(each, {}) for each in (document, stored) if each):
        raise ValueError("The library tracks a version or a session in a document with this id. Use another id.")
    intake.bodies(partition, work.operations)  # The stored marker counts towards the size.
    return work.operations


async def _require_as_shown(services: Services, container: str, partition: str, id: str, shown: Shown) -> None:
    current = await read_document(services, container, partition, id)
    expected = shown.get(place_of(partition, id))
    name = f"Document {id!r} in partition {partition}"
    if expected is None and current:
        raise InvalidRequest("already exists, so it was left as it is.", advice="Open it to edit it.", name=name)
    if expected is not None and expected != version_of(current):
        raise InvalidRequest(CHANGED, name=name)


async def _commit(
    services: Services,
    container: str,
    partition: str,
    document: dict[str, Any],
    operations: list[Operation],
    shown: Shown | None,
) -> Written:
    attempt = 1
    while True:
        try:
            async with services.calling(Service.COSMOS):
                await services.runtime.stores[container].commit(partition, operations)
            return Written(partition, document["id"], replaced=type(operations[0]) is Replace)
        except CommitConflict:
            if (attempt := attempt + 1) > _ATTEMPTS:
                raise
        operations = await _prepare(services, container, partition, document, shown)
