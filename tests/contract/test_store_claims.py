"""Tests how stores handle claims. A claim is a marker that leases a message to one worker while it is processed.

Every store must check a claim's ETag before replacing it. The Cosmos DB and in-memory stores must also be able to query
claims by the time at which their lease expires.
"""

from datetime import UTC, datetime

import pytest

from shared.idempotency import Create, Delete, Document, PreconditionFailed, Replace, Upsert

from . import assumes
from .conftest import Subject
from .documents import body, commit, create, found

pytestmark = pytest.mark.asyncio(loop_scope="package")


def claim(id: str, until: object) -> Create:
    """Build a marker that is leased (claimed) until the given time, with only the fields that a store queries."""
    return create(id, type="marker", claimedUntil=until)


async def claims(subject: Subject, until: float, since: float = 0) -> list[tuple[str, Document]]:
    """Query for markers whose lease expires between `since` and `until`, leaving out those of other tests."""
    results = await subject.store.claimed(datetime.fromtimestamp(since, UTC), datetime.fromtimestamp(until, UTC))
    return [each for each in results if each[0].startswith(subject.partition)]


@assumes.etags
async def test_a_commit_returns_etags_that_the_next_write_can_use(subject: Subject) -> None:
    """A commit returns one ETag for each operation; for a delete it is empty.

    A worker can therefore renew its lease on a message by replacing the marker, without reading the marker first.
    """
    await commit(subject, create("old"), create("gone"))
    old, gone = await found(subject, "old"), await found(subject, "gone")
    operations = [
        create("claim", n=1),
        Replace("old", {"id": "old", "n": 1}, old.etag),
        Delete("gone", gone.etag),
        Upsert("any", {"id": "any", "n": 1}),
    ]
    etags = await subject.store.commit(subject.partition, operations)
    ids = ("claim", "old", "any")
    assert etags[2] == ""
    assert [etags[0], etags[1], etags[3]] == [(await found(subject, id)).etag for id in ids]
    (renewed,) = await subject.store.commit(subject.partition, [Replace("claim", {"id": "claim", "n": 2}, etags[0])])
    await commit(subject, Replace("claim", {"id": "claim", "n": 3}, renewed), create("order"))
    assert await body(subject, "claim") == {"id": "claim", "n": 3}


@assumes.etags
async def test_a_commit_with_the_old_etag_of_a_renewed_claim_writes_nothing(subject: Subject) -> None:
    (etag,) = await subject.store.commit(subject.partition, [create("claim", n=1)])
    await commit(subject, Replace("claim", {"id": "claim", "n": 2}, etag))
    with pytest.raises(PreconditionFailed) as refused:
        await commit(subject, Replace("claim", {"id": "claim", "n": 3}, etag), create("order"))
    assert refused.value.index == 0
    assert (await body(subject, "claim"), await body(subject, "order")) == ({"id": "claim", "n": 2}, None)


@assumes.queries
async def test_claims_are_found_by_the_time_they_end(indexed: Subject) -> None:
    """The query searches all partitions and returns only leased markers, ordered by when their lease expires."""
    ends = {"c": 30.125, "a": 10, "b": 20.25, "d": 40, "e": 5}
    for id, until in ends.items():
        await indexed.store.commit(indexed.partition + id, [claim(id, until)])
    await commit(indexed, create("confirmed", type="marker"), create("unsent", type="outbox", claimedUntil=15))
    results = await claims(indexed, 30.125, since=10)
    assert [(partition, each.id) for partition, each in results] == [(indexed.partition + id, id) for id in "abc"]
    for partition, each in results:
        assert each == await indexed.store.read(partition, each.id)
