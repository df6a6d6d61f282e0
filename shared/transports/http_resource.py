"""Things that clients read and write whole: `PUT` says what is to be there, so saying it twice changes nothing.

No key and no marker is needed for that. What two clients need is to notice each other: a version that was read is
named when it is replaced (RFC 9110, section 13, "Conditional Requests"). A marker that a message has left in the
document stays there. A replacement publishes nothing: use an `HttpConsumer` for that.
"""

import json
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

import azure.functions as func

from ..idempotency import (
    Body,
    CommitConflict,
    Create,
    Delivery,
    Document,
    IdempotentConsumer,
    Json,
    Operation,
    Processed,
    Replace,
    Store,
    TooLarge,
)
from ..idempotency.identity.fields import json_of
from ..idempotency.partition_key import partition_key_of
from ..idempotency.proof.tombstones import existing, recreate
from ..idempotency.store_features import latest_bookmark
from .http import PATIENCE, response_to
from .http_answers import Answer, Problem, answered, granted, refused
from .http_requests import body_of, properties_of
from .service_bus import Subscribed


@dataclass(frozen=True, slots=True)
class HttpResource:
    """Documents that are named by the last part of the address, each in the partition of its own name."""

    route: str
    """As the triggers declare it, with the parameter `id`."""
    store: Store
    """Where they are."""
    is_name: Callable[[str], object]
    """Whether there can be one of that name."""
    show: Callable[[Body], Json]
    """What clients see of a document."""
    read: Callable[[str, bytes], Body] | None = None
    """The members that a client may write, by name and body, all of them. Raises a `Rejection`. None where clients only
    look."""
    max_body_bytes: int = 64 * 1024
    """Larger bodies are refused unread."""
    created_by: Subscribed[IdempotentConsumer[Any]] | None = None
    """The consumer whose messages create these documents, with the document's id as their message id. A PUT then
    creates through it, so both ways publish the same events and the message is a duplicate when it arrives."""


async def get(resource: HttpResource, request: func.HttpRequest) -> func.HttpResponse:
    """Answer with the document and its version, or 404."""
    return await answered(_get(resource, request.route_params["id"]))


async def put(resource: HttpResource, request: func.HttpRequest) -> func.HttpResponse:
    """Make the document what the body says: 201 where there was none, 200 where there was, or where it says so already.

    412 when it is not as `If-Match` or `If-None-Match` has it, 428 when other content would be replaced unseen.
    """
    return await answered(_put(resource, request))


async def _get(resource: HttpResource, name: str) -> func.HttpResponse:
    if not _is_name(resource, name):
        return refused(Problem.NOT_FOUND)
    document = existing(await resource.store.read(name, name))
    if document is None and (bookmark := await latest_bookmark(resource.store, name)):
        document = existing(await resource.store.read(name, name, bookmark=bookmark))
    if document is None:
        return refused(Problem.NOT_FOUND)
    return granted(Answer(200, resource.show(document.body)), ETag=_etag(document.etag))


async def _put(resource: HttpResource, request: func.HttpRequest) -> func.HttpResponse:
    if resource.read is None:
        raise LookupError(f"The resource {resource.route} is read-only: it declares no parser for PUT bodies.")
    name, body = request.route_params["id"], body_of(request)
    if not _is_name(resource, name):
        return refused(Problem.NOT_FOUND)
    if len(body) > resource.max_body_bytes:
        raise TooLarge(f"The body has {len(body)} bytes; the limit is {resource.max_body_bytes}.")
    members = resource.read(name, body)
    shown = resource.show(members)
    bookmark: str | None = None
    while True:  # each turn but the first means that somebody else has written; the time for an answer ends it
        stored = await resource.store.read(name, name, bookmark=bookmark)
        there = existing(stored)
        if response := _without_writing(resource, request, there, shown):
            # No etag checks this decision, so it must not rest on a lagging replica.
            if bookmark is None and (bookmark := await latest_bookmark(resource.store, name)):
                continue
            return response
        if stored is None and resource.created_by:
            return await _create(resource, resource.created_by, request, shown)
        try:
            etags = await resource.store.commit(name, [_write(name, stored, members)])
        except CommitConflict as conflict:
            bookmark = conflict.bookmark
            continue
        answer = Answer(200 if there else 201, shown)
        return granted(answer, ETag=_etag(etags[0])) if etags else granted(answer)


async def _create(
    resource: HttpResource, creator: Subscribed[IdempotentConsumer[Any]], request: func.HttpRequest, shown: Json
) -> func.HttpResponse:
    """The message is the request's body, with the id in the field of the partition key."""
    name, body, field = request.route_params["id"], request.get_body(), resource.store.partition_property
    if field not in (fields := json_of(body)):  # inserted as text, so that numbers keep their digits
        body = body.replace(b"{", json.dumps({field: name})[:-1].encode() + (b"," if fields else b""), 1)
    delivery = Delivery(source=creator.source, message_id=name, body=body, properties=properties_of(request))
    outcome = await creator.consumer.consume(delivery, patience=PATIENCE)
    there = existing(await resource.store.read(name, name, bookmark=await latest_bookmark(resource.store, name)))
    if there is None:
        return response_to(outcome, lambda _: Answer(200, shown))
    if isinstance(outcome, Processed):
        return granted(Answer(201, resource.show(there.body)), ETag=_etag(there.etag))
    return _without_writing(resource, request, there, shown) or refused(Problem.CHANGED)  # another request was first


def _is_name(resource: HttpResource, name: str) -> bool:
    """The name is both the id and the partition, so it must fit the partition key too."""
    key = partition_key_of(resource.store)
    try:
        fits = key is None or key.text(name) == name
    except ValueError:
        return False
    return fits and bool(resource.is_name(name))


def _without_writing(
    resource: HttpResource, request: func.HttpRequest, there: Document | None, shown: Json
) -> func.HttpResponse | None:
    if there and resource.show(there.body) == shown:
        # Whatever the condition: it may be this request itself that has made it so (RFC 9110, section 13.1.1).
        return granted(Answer(200, shown), ETag=_etag(there.etag))
    return refused(problem) if (problem := _unmet(request, there)) else None


def _write(name: str, stored: Document | None, members: Body) -> Operation:
    if stored is None:
        return Create(name, members)
    if existing(stored) is None:
        return recreate(stored, members)
    # The other fields are not the client's: the marker, the time to live, and the fields of other handlers.
    return Replace(name, {**stored.whole, **members}, stored.etag)


def _unmet(request: func.HttpRequest, there: Document | None) -> Problem | None:
    """What the request's conditions say to what is there."""
    wanted, unwanted = request.headers.get("if-match"), request.headers.get("if-none-match")
    if wanted is not None and not _names(wanted, there):
        return Problem.CHANGED
    if unwanted is not None and _names(unwanted, there):
        return Problem.CHANGED
    return Problem.CONDITION_MISSING if there and wanted is None and unwanted is None else None


def _names(condition: str, there: Document | None) -> bool:
    """Whether a list of versions, or `*` for any, has the one that is there."""
    versions = [version.strip() for version in condition.split(",")]
    return there is not None and ("*" in versions or _etag(there.etag) in versions)


def _etag(etag: str) -> str:
    """A store's etag in quotes, which Cosmos DB's own has already."""
    return etag if etag.startswith('"') else f'"{etag}"'
