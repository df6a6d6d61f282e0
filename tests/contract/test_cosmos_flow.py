"""Tests that under each Cosmos DB fault a message takes effect once and the consumer reports the right outcome."""

import asyncio
from typing import Any

import pytest

from local.cosmos import Fault, When
from shared.idempotency import (
    CompletedMarkers,
    Conflict,
    Create,
    DeduplicationKey,
    Duplicate,
    EntityAsMarker,
    IdempotentConsumer,
    InboxMarker,
    Processed,
    Reason,
    Rejected,
    TransientFailure,
    Upsert,
)
from tests.support.clock import ManualClock
from tests.support.consumers import build_consumer
from tests.support.counter import DAY, add, delivery, open_entity, parse

from . import assumes
from .conftest import Database, Subject

pytestmark = pytest.mark.asyncio(loop_scope="package")

_RETRY_BUDGET = 60.0
"""How long the consumer keeps retrying a message, in seconds. The clock is fake, so retries take no real time."""


def consumer(subject: Subject, **changes: Any) -> IdempotentConsumer[dict[str, Any]]:
    parts: dict[str, Any] = {
        "name": "add",
        "parse": parse,
        "partition": lambda delivery: subject.partition,
        "handler": add,
        "store": subject.store,
        "placement": InboxMarker(DAY),
        "clock": ManualClock(),
    }
    return build_consumer(**(parts | changes))


async def total(subject: Subject) -> int:
    account = await subject.store.read(subject.partition, "account")
    return account.body["total"] if account else 0


def batches(database: Database, subject: Subject) -> list[int | None]:
    return [entry.status for entry in database.requests(subject.partition, "Batch")]


async def test_a_new_message_costs_one_commit(database: Database, cosmos: Subject) -> None:
    """The marker and the documents are written in one batch, and the marker is never read."""

    async def only_writes(message: dict[str, Any], work: Any) -> None:
        work.create({"id": "entry", **message})

    assert await consumer(cosmos, handler=only_writes).consume(delivery()) == Processed(None)
    (entry,) = database.requests(cosmos.partition)
    assert (entry.operation, entry.operations) == ("Batch", 2)


async def test_the_requests_that_a_duplicate_costs(database: Database, cosmos: Subject) -> None:
    """A duplicate needs no Cosmos DB request if its marker is cached in memory.

    Otherwise, a redelivered message needs one read. A copy that the producer resent (delivery count 1) needs a failed
    commit and a read.
    """

    async def only_writes(message: dict[str, Any], work: Any) -> None:
        work.create({"id": "entry", **message})

    async def requests_for(subject: IdempotentConsumer[dict[str, Any]], attempt: int) -> list[str]:
        before = len(database.requests(cosmos.partition))
        assert isinstance((await subject.consume_all([delivery(attempt=attempt)]))[0], Duplicate)
        return [entry.operation for entry in database.requests(cosmos.partition)[before:]]

    cached = consumer(cosmos, handler=only_writes, cache=CompletedMarkers(10, DAY.duration))
    uncached = consumer(cosmos, handler=only_writes)
    await cached.consume(delivery())
    assert (await requests_for(cached, 1), await requests_for(cached, 2)) == ([], [])
    assert (await requests_for(uncached, 2), await requests_for(uncached, 1)) == (["Read"], ["Batch", "Read"])


@assumes.duplicate_markers
async def test_a_second_delivery_is_a_duplicate(cosmos: Subject) -> None:
    """A duplicate returns the result that was stored for the first copy, whatever its delivery count.

    A message with the same id but different content is rejected.
    """
    first = await consumer(cosmos).consume(delivery())
    assert first == Processed({"total": 5})
    for attempt in (1, 2):
        again = await consumer(cosmos).consume(delivery(attempt=attempt))
        assert isinstance(again, Duplicate)
        assert again.result == {"total": 5}
    other = await consumer(cosmos).consume(delivery({"amount": 7}))
    assert isinstance(other, Rejected)
    assert other.reason is Reason.FINGERPRINT_MISMATCH
    assert await total(cosmos) == 5


@pytest.mark.parametrize(
    "effect",
    [
        {"drop": True},
        {"status": 408},
        {"status": 500},
        {"status": 503},
        {"status": 503, "times": 2},
        {"status": 410},
        {"status": 429},
    ],
)
@pytest.mark.parametrize("when", list(When))
async def test_a_fault_before_or_after_the_commit_applies_the_message_once(
    database: Database, cosmos: Subject, effect: dict[str, Any], when: When
) -> None:
    """If a commit succeeds but its response is lost, the retry finds the marker. It must not report a duplicate.

    The consumer recognizes its own marker, because each marker records which attempt wrote it.
    """
    database.server.faults.add(Fault(operation="Batch", when=when, **effect))
    outcome = await consumer(cosmos).consume(delivery(), retry_budget=_RETRY_BUDGET)
    assert outcome == Processed({"total": 5})
    assert await total(cosmos) == 5


@pytest.mark.parametrize("status", [408, 410, 429, 449, 500, 503])
async def test_a_temporarily_failing_batch_operation_is_retried(
    database: Database, cosmos: Subject, status: int
) -> None:
    """If the batch fails on the marker with an error other than a conflict, such as throttling, the commit is retried.

    The message must not be reported as a duplicate.
    """
    database.server.faults.add(Fault(operation="Batch", status=status, operation_index=0, times=2))
    outcome = await consumer(cosmos).consume(delivery(), retry_budget=_RETRY_BUDGET)
    assert outcome == Processed({"total": 5})
    assert batches(database, cosmos) == [207, 207, 200]


async def test_a_commit_that_lands_late_changes_nothing(database: Database, cosmos: Subject, skip_time) -> None:
    """A commit times out and is retried. When the first request finally arrives, it conflicts with the marker."""
    database.server.faults.add(Fault(operation="Batch", hold=True))
    consuming = asyncio.create_task(consumer(cosmos).consume(delivery(), retry_budget=_RETRY_BUDGET))
    await database.server.holds.until(1)
    skip_time(cosmos.store.commit_seconds)
    assert await consuming == Processed({"total": 5})
    assert database.server.holds.release() == 1
    async with asyncio.timeout(60):
        # The client has stopped waiting for the first request, so poll the emulator's log for its conflict (207).
        while 207 not in batches(database, cosmos):  # noqa: ASYNC110 - there is no event to wait for
            await asyncio.sleep(0.01)
    assert batches(database, cosmos).count(200) == 1
    assert await total(cosmos) == 5


@assumes.duplicate_markers
async def test_one_of_many_concurrent_copies_is_processed(cosmos: Subject) -> None:
    """Of sixteen concurrent copies, fifteen are reported as duplicates, and all return the same result."""
    outcomes = await asyncio.gather(
        *(consumer(cosmos).consume(delivery(), retry_budget=_RETRY_BUDGET) for _ in range(16))
    )
    assert sum(isinstance(outcome, Processed) for outcome in outcomes) == 1
    assert sum(isinstance(outcome, Duplicate) for outcome in outcomes) == 15
    assert {outcome.result["total"] for outcome in outcomes if isinstance(outcome, Processed | Duplicate)} == {5}
    assert await total(cosmos) == 5


async def test_an_etag_conflict_reruns_the_handler_on_the_current_document(database: Database, cosmos: Subject) -> None:
    await cosmos.store.commit(cosmos.partition, [Upsert("account", {"total": 1})])
    database.server.faults.add(Fault(operation="Batch", hold=True))
    racing = asyncio.create_task(consumer(cosmos).consume(delivery()))
    await database.server.holds.until(1)
    await cosmos.store.commit(cosmos.partition, [Upsert("account", {"total": 2})])
    database.server.holds.release()
    assert await racing == Processed({"total": 7})
    assert await total(cosmos) == 7


async def test_the_bookmark_of_a_conflict_is_the_session_token(database: Database, cosmos: Subject) -> None:
    """After a conflict, a read needs the failed batch's session token to be sure of seeing the existing marker.

    The SDK discards that token, so the store must put it in the `bookmark` attribute of the exception.
    """
    await cosmos.store.commit(cosmos.partition, [Create("marker", {})])
    with pytest.raises(Conflict) as refused:
        await cosmos.store.commit(cosmos.partition, [Create("marker", {})])
    item = await database.container.read_item("marker", cosmos.partition)
    assert refused.value.bookmark == item.get_response_headers()["x-ms-session-token"]


async def test_an_entity_is_its_own_marker(database: Database, cosmos: Subject) -> None:
    """The business document doubles as the marker, so a commit is one create. Duplicates are still detected."""
    entities = consumer(cosmos, handler=open_entity, placement=EntityAsMarker(lambda delivery: "m1"))
    database.server.faults.add(Fault(operation="Batch", drop=True, when=When.AFTER))
    assert await entities.consume(delivery(), retry_budget=_RETRY_BUDGET) == Processed({"total": 5})
    assert isinstance(await entities.consume(delivery()), Duplicate)
    assert [entry.operations for entry in database.requests(cosmos.partition, "Batch")] == [1, 1]


async def test_a_message_is_processed_again_after_its_marker_expires(cosmos: Subject) -> None:
    await consumer(cosmos).consume(delivery())
    await cosmos.advance(DAY.seconds - 60)
    assert isinstance(await consumer(cosmos).consume(delivery()), Duplicate)
    await cosmos.advance(61)
    assert await consumer(cosmos).consume(delivery()) == Processed({"total": 10})


async def test_a_marker_that_expired_only_by_our_clock_causes_a_transient_failure(
    database: Database, cosmos: Subject
) -> None:
    """The app's clock is ahead, so the store treats the marker as expired, although the database still has it.

    Creating a new marker therefore conflicts, and the message is retried instead of processed again.
    """
    await consumer(cosmos).consume(delivery())
    database.clock.ahead += DAY.seconds
    try:
        with pytest.raises(TransientFailure, match="not yet readable"):
            await consumer(cosmos).consume(delivery(attempt=2), retry_budget=0)
    finally:
        database.clock.ahead -= DAY.seconds
    assert isinstance(await consumer(cosmos).consume(delivery(attempt=3)), Duplicate)


async def test_read_many_hides_documents_that_expired_only_by_our_clock(database: Database, cosmos: Subject) -> None:
    await consumer(cosmos).consume(delivery())
    marker = DeduplicationKey.of("add", "accounts", "m1").digest
    ids = [f"marker-{marker}", "account"]
    assert set(await cosmos.store.read_many(cosmos.partition, ids)) == set(ids)
    database.clock.ahead += DAY.seconds
    try:
        assert set(await cosmos.store.read_many(cosmos.partition, ids)) == {"account"}
    finally:
        database.clock.ahead -= DAY.seconds


async def test_an_outage_longer_than_the_retry_budget_raises(database: Database, cosmos: Subject) -> None:
    """Nothing is written, and the exception makes the broker redeliver the message."""
    database.server.faults.add(Fault(operation="Batch", status=429, times=1000))
    with pytest.raises(TransientFailure, match="429"):
        await consumer(cosmos).consume(delivery(), retry_budget=_RETRY_BUDGET)
    database.server.faults.clear()
    assert await consumer(cosmos).consume(delivery(attempt=2)) == Processed({"total": 5})
