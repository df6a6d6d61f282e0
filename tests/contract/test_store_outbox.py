"""Every store finds what waits to be sent, wherever it is, and lets it expire once it is sent."""

from datetime import UTC, datetime
from uuid import uuid4

import pytest

from local.cosmos import Fault
from shared.idempotency import Create, Document, Replace, TransientFailure

from .conftest import Database, Subject
from .documents import body, commit, create, found, replace

pytestmark = pytest.mark.asyncio(loop_scope="package")


def staged(id: str, at: object, ttl: int | None = None) -> Create:
    """As much of a message that waits as a store looks at."""
    return create(id, ttl, type="outbox", unsent=at)


async def waiting(subject: Subject, until: float, since: float = 0) -> list[tuple[str, Document]]:
    """What is found, without what other tests have left."""
    found = await subject.store.unsent(datetime.fromtimestamp(since, UTC), datetime.fromtimestamp(until, UTC))
    return [each for each in found if each[0].startswith(subject.partition)]


async def ids(subject: Subject, until: float, since: float = 0) -> list[str]:
    return [document.id for _, document in await waiting(subject, until, since)]


async def test_what_waits_is_found_from_the_oldest_on(indexed: Subject) -> None:
    """In whatever partition, both ends of the time asked for included, with etags that a mark can use."""
    ages = {"c": 30.125, "a": 10, "b": 20.25, "d": 40, "e": 5}
    for id, at in ages.items():
        await indexed.store.commit(indexed.partition + id, [staged(id, at), create(f"order-{id}", n=at)])
    came = await waiting(indexed, 30.125, since=10)
    assert [(partition, each.id) for partition, each in came] == [(indexed.partition + id, id) for id in "abc"]
    for partition, each in came:
        assert each == await indexed.store.read(partition, each.id)


async def test_what_is_marked_or_expired_is_not_found(indexed: Subject) -> None:
    """The member is there only while somebody has to look."""
    await commit(indexed, staged("sent", 1), staged("left", 2), staged("gone", 3, ttl=5))
    await commit(indexed, replace(await found(indexed, "sent"), type="outbox"))
    indexed.advance(6)
    assert await ids(indexed, 9) == ["left"]


async def test_what_is_somebody_elses_is_not_found(indexed: Subject) -> None:
    """Members of that name that are no time, and documents of another type: they would stand first for ever."""
    await commit(indexed, *(staged(f"d{n}", each) for n, each in enumerate([None, True, "1", [1], {"a": 1}])))
    await commit(indexed, create("newsletter", type="newsletter", unsent=1))
    assert await ids(indexed, 9) == []


async def test_a_look_finds_a_hundred(indexed: Subject) -> None:
    """The oldest, wherever they are: what is marked by then makes room for the next."""
    for part in range(3):
        await indexed.store.commit(
            f"{indexed.partition}-{part}", [staged(f"{part}-{n}", 1_000 + n + part / 4) for n in range(50)]
        )
    oldest = [f"{part}-{n}" for n in range(50) for part in range(3)]
    came = await waiting(indexed, 2_000, since=1_000)
    assert [each.id for _, each in came] == oldest[:100]
    for partition, each in came:
        await indexed.store.commit(partition, [replace(each)])
    assert await ids(indexed, 2_000, since=1_000) == oldest[100:]


async def test_a_replaced_document_may_expire(subject: Subject) -> None:
    """Its time begins with that write; the next version without one stays."""
    await commit(subject, staged("a", 1), staged("b", 1))
    for id in ("a", "b"):
        await commit(subject, Replace(id, {"id": id, "sent": 1}, (await found(subject, id)).etag, ttl=10))
    subject.advance(8)
    await commit(subject, replace(await found(subject, "b"), kept=1))
    subject.advance(3)
    assert (await body(subject, "a"), await body(subject, "b")) == (None, {"id": "b", "kept": 1})


async def test_the_look_is_told(indexed: Subject) -> None:
    """As every round trip is."""
    await ids(indexed, 9)
    assert {(event.operation, event.container) for event in indexed.events} == {("unsent", "orders")}  # type: ignore[union-attr]


async def test_a_look_that_fails_is_transient(database: Database, cosmos: Subject) -> None:
    """The next sweep looks again."""
    await commit(cosmos, staged(uuid4().hex, 1))
    database.server.faults.add(Fault(operation="Query", status=429, times=9))
    with pytest.raises(TransientFailure):
        await ids(cosmos, 9)
