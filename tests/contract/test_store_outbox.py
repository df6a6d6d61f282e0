"""Tests the query for unsent outbox messages across partitions, and the expiry of a sent message's document."""

from datetime import UTC, datetime
from uuid import uuid4

import pytest

from local.cosmos import Fault
from shared.idempotency import Create, Document, Replace, TransientFailure

from . import assumes
from .conftest import Database, Subject
from .documents import body, commit, create, found, replace

pytestmark = pytest.mark.asyncio(loop_scope="package")


def staged(id: str, at: object, ttl: int | None = None) -> Create:
    """Build a create operation for an outbox message that is unsent since `at`. It has only the fields queried."""
    return create(id, ttl, type="outbox", unsent=at)


async def waiting(subject: Subject, until: float, since: float = 0) -> list[tuple[str, Document]]:
    """Query for unsent messages, leaving out those of other tests."""
    found = await subject.store.unsent(datetime.fromtimestamp(since, UTC), datetime.fromtimestamp(until, UTC))
    return [each for each in found if each[0].startswith(subject.partition)]


async def ids(subject: Subject, until: float, since: float = 0) -> list[str]:
    return [document.id for _, document in await waiting(subject, until, since)]


@assumes.queries
async def test_unsent_messages_are_returned_oldest_first(indexed: Subject) -> None:
    """The query searches all partitions, includes both ends of the time range, and returns current ETags."""
    ages = {"c": 30.125, "a": 10, "b": 20.25, "d": 40, "e": 5}
    for id, at in ages.items():
        await indexed.store.commit(indexed.partition + id, [staged(id, at), create(f"order-{id}", n=at)])
    results = await waiting(indexed, 30.125, since=10)
    assert [(partition, each.id) for partition, each in results] == [(indexed.partition + id, id) for id in "abc"]
    for partition, each in results:
        assert each == await indexed.store.read(partition, each.id)


@assumes.queries
async def test_sent_and_expired_messages_are_not_returned(indexed: Subject) -> None:
    """Marking a message as sent removes its `unsent` field."""
    await commit(indexed, staged("sent", 1), staged("left", 2), staged("gone", 3, ttl=1))
    await commit(indexed, replace(await found(indexed, "sent"), type="outbox"))
    await indexed.advance(2)
    assert await ids(indexed, 9) == ["left"]


@assumes.queries
async def test_other_documents_with_an_unsent_field_are_not_returned(indexed: Subject) -> None:
    """Such documents would never be marked as sent, so they would stay at the front of the results forever."""
    await commit(indexed, *(staged(f"d{n}", each) for n, each in enumerate([None, True, "1", [1], {"a": 1}])))
    await commit(indexed, create("newsletter", type="newsletter", unsent=1))
    assert await ids(indexed, 9) == []


@assumes.queries
async def test_a_query_returns_the_oldest_hundred(indexed: Subject) -> None:
    """After the first hundred are marked as sent, the next query returns the rest."""
    for part in range(3):
        await indexed.store.commit(
            f"{indexed.partition}-{part}", [staged(f"{part}-{n}", 1_000 + n + part / 4) for n in range(50)]
        )
    oldest = [f"{part}-{n}" for n in range(50) for part in range(3)]
    results = await waiting(indexed, 2_000, since=1_000)
    assert [each.id for _, each in results] == oldest[:100]
    for partition, each in results:
        await indexed.store.commit(partition, [replace(each)])
    assert await ids(indexed, 2_000, since=1_000) == oldest[100:]


@assumes.ttl_expiry
async def test_a_replaced_document_may_expire(subject: Subject) -> None:
    """A TTL starts when the document is replaced. Replacing the document again without a TTL cancels the expiry."""
    await commit(subject, staged("a", 1), staged("b", 1))
    for id in ("a", "b"):
        await commit(subject, Replace(id, {"id": id, "sent": 1}, (await found(subject, id)).etag, ttl=10))
    await subject.advance(5)
    await commit(subject, replace(await found(subject, "b"), kept=1))
    await subject.advance(6)
    assert (await body(subject, "a"), await body(subject, "b")) == (None, {"id": "b", "kept": 1})


async def test_the_query_is_reported_to_the_hook(indexed: Subject) -> None:
    await ids(indexed, 9)
    assert {(event.operation, event.container) for event in indexed.events} == {("unsent", "orders")}  # type: ignore[union-attr]


async def test_a_failed_query_is_transient(database: Database, cosmos: Subject) -> None:
    await commit(cosmos, staged(uuid4().hex, 1))
    database.server.faults.add(Fault(operation="Query", status=429, times=9))
    with pytest.raises(TransientFailure):
        await ids(cosmos, 9)
