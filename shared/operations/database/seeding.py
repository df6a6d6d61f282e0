"""Writes documents to local services, through the unit of work that a handler uses."""

import asyncio
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any

from ...app import Service
from ...app.messages.json_reader import InvalidJson, read_json_file
from ...idempotency import CommitConflict, Create, Operation, Rejection, Replace
from ...idempotency.database.ids import document_id
from ...idempotency.database.partition_key import PartitionKey, field_at
from ...idempotency.documents.filters import matches
from ...idempotency.documents.staging import Documents
from ...stores import table_rows
from ...stores.items import RELAY_LIMITS, Intake, Limits
from ..audit.trail import NO_REASON, Audit, Subject
from ..environment.services import Services
from ..errors import InvalidRequest, ServiceUnavailable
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


@dataclass(frozen=True, slots=True)
class _Prepared:
    partition: str
    document: dict[str, Any]
    operations: list[Operation]
    replaces: dict[str, Any] | None


class StaleDocument(InvalidRequest):
    """A document has changed since it was shown, so nothing was written."""


async def put_documents(
    services: Services,
    container: str,
    content: bytes,
    name: str = "The input",
    shown: Shown | None = None,
    warn: Callable[[str], None] = lambda _: None,
) -> list[Written]:
    """Create or replace the documents in `content`, a JSON object or an array of them. Errors call it `name`.

    All are checked before the first is written. An entity keeps its marker. Raises `InvalidRequest` for a deployed
    environment, before any request is sent. With `shown`, only a document that is still as shown is replaced, and
    if any was shown, no other is written. The audit trail keeps what is replaced. `warn` is that of `Audit`.

    `shown` maps `version_of(partition, id)` to `version_of(document)`.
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
            if shown and version_of(partition, id) not in shown:
                raise ValueError(
                    f"Its id and its partition key {key} cannot be changed, because the original would stay. "
                    "Restore them, or add a new document on the page that lists the documents."
                )
            prepared.append(await _prepare(services, container, partition, document, shown))

    audit = await Audit.begin(services, NO_REASON)
    assert audit  # noqa: S101 - only a dry run has none
    audit.warn = warn
    return await _write_all(services, container, prepared, shown, audit)


async def _write_all(
    services: Services, container: str, prepared: Sequence[_Prepared], shown: Shown | None, audit: Audit
) -> list[Written]:
    subjects = [_subject(container, each) for each in prepared]
    written: list[Written] = []
    async with audit.recording("put", subjects, {"container": container}) as outcomes:
        outcomes.failed.update(subject.name for subject in subjects)
        for pending, subject in zip(prepared, subjects, strict=True):
            try:
                written.append(await _commit(services, container, pending, shown))
            except (CommitConflict, ValueError, Rejection) as error:
                raise InvalidRequest(
                    f"Wrote {len(written):,} of {len(prepared):,} documents. Document {pending.document['id']!r} "
                    "violates a unique key of the container, or a handler is changing it. Correct it, or try again."
                ) from error
            except (ServiceUnavailable, asyncio.CancelledError):  # It may or may not have been written.
                outcomes.failed.discard(subject.name)
                raise

            outcomes.failed.discard(subject.name)
            outcomes.succeeded.add(subject.name)
    return written


def _subject(container: str, prepared: _Prepared) -> Subject:
    partition, id = prepared.partition, prepared.document["id"]
    original = {"document": prepared.replaces} if prepared.replaces else None
    return Subject(f"{container}/{partition}/{id}", None, {partition, id}, original, [partition])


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
) -> _Prepared:
    """Return what a handler would commit after `get` and `upsert`. Raises `ValueError` or `Rejection`."""
    store = services.runtime.stores[container]
    declarations = services.runtime.declarations
    cosmos_limits = RELAY_LIMITS if container in declarations.relay_functions else Limits()
    intake = Intake(store.partition_property, table_rows.LIMITS if container in declarations.tables else cosmos_limits)
    intake.bodies(partition, [Create(document["id"], document)])
    work = Documents(store, partition, None)
    async with services.calling(Service.COSMOS):
        stored = await work.get(document["id"])
    # The commit depends on the ETag of the read above, so a later change is noticed too.
    replaces = await read_document(services, container, partition, document["id"]) if stored else None
    if shown is not None:
        _require_as_shown(partition, document["id"], replaces, shown)
    work.upsert(document)
    if not all(matches(each, {}) for each in (document, stored) if each):
        raise ValueError("The library tracks a version or a session in a document with this id. Use another id.")
    intake.bodies(partition, work.operations)  # The stored marker counts towards the size.
    return _Prepared(partition, document, work.operations, replaces)


def _require_as_shown(partition: str, id: str, current: dict[str, Any] | None, shown: Shown) -> None:
    expected = shown.get(version_of(partition, id))
    name = f"Document {id!r} in partition {partition}"
    if expected is None and current:
        raise InvalidRequest("already exists, so it was left as it is.", advice="Open it to edit it.", name=name)
    if expected is not None and expected != version_of(current):
        raise StaleDocument(CHANGED, name=name)


async def _commit(services: Services, container: str, prepared: _Prepared, shown: Shown | None) -> Written:
    partition, document = prepared.partition, prepared.document
    attempt = 1
    while True:
        try:
            async with services.calling(Service.COSMOS):
                await services.runtime.stores[container].commit(partition, prepared.operations)
            return Written(partition, document["id"], replaced=type(prepared.operations[0]) is Replace)
        except CommitConflict:
            if (attempt := attempt + 1) > _ATTEMPTS:
                raise
        prepared = await _prepare(services, container, partition, document, shown)
