"""Tests which exception the Cosmos DB store raises for each fault, using the real SDK against the local emulator."""

import asyncio
import functools
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Any

import pytest
from azure.core.exceptions import HttpResponseError

from local.cosmos import Cosmos, Fault, When
from local.cosmos.store import Position
from shared.idempotency import (
    Create,
    Delete,
    Doubtful,
    Event,
    PreconditionFailed,
    StoreCall,
    TooLarge,
    TransientFailure,
)
from shared.stores.cosmos import CosmosStore
from shared.stores.cosmos_account import Account, open_client, open_container
from tests.support.topology import SHOP_TOPOLOGY

from .conftest import Database, Subject

pytestmark = pytest.mark.asyncio(loop_scope="package")

_TIMEOUT_SECONDS = 0.2
"""A timeout that is short enough for a test to wait for."""
_DELAY_MS = 400
"""A response delay that is longer than `_TIMEOUT_SECONDS`."""


def batch_fault(**effect: Any) -> Fault:
    return Fault(operation="Batch", **effect)


async def failed_commit(subject: Subject) -> TransientFailure:
    with pytest.raises(TransientFailure) as failed:
        await subject.store.commit(subject.partition, [Create("marker", {}), Create("order", {})])
    return failed.value


async def is_written(subject: Subject) -> list[bool]:
    return [await subject.store.read(subject.partition, id) is not None for id in ("marker", "order")]


def statuses(events: list[Event]) -> list[int]:
    return [event.status for event in events if isinstance(event, StoreCall)]


@pytest.mark.parametrize("status", [408, 410, 429, 449, 500, 503, 403])
async def test_a_failed_batch_operation_is_transient(database: Database, cosmos: Subject, status: int) -> None:
    """A failed operation rolls back its batch, so the store knows that nothing was written and a retry is safe."""
    database.server.faults.add(batch_fault(status=status, operation_index=0))
    failure = await failed_commit(cosmos)
    assert type(failure) is TransientFailure
    assert statuses(cosmos.events) == [status]
    assert await is_written(cosmos) == [False, False]
    await cosmos.store.commit(cosmos.partition, [Create("marker", {}), Create("order", {})])


@pytest.mark.parametrize("status", [429, 449, 401, 403])
async def test_a_throttled_or_unauthorized_commit_is_transient(
    database: Database, cosmos: Subject, status: int
) -> None:
    """The commit was not executed, so the message is retried instead of dead-lettered."""
    database.server.faults.add(batch_fault(status=status))
    failure = await failed_commit(cosmos)
    assert type(failure) is TransientFailure
    assert statuses(cosmos.events) == [status]
    assert await is_written(cosmos) == [False, False]


async def test_the_retry_delay_from_cosmos_is_passed_on_in_seconds(database: Database, cosmos: Subject) -> None:
    """The test also checks that the SDK does not retry the throttled request by itself."""
    database.server.faults.add(batch_fault(status=429, substatus=3200, retry_after_ms=1500))
    assert (await failed_commit(cosmos)).retry_after == 1.5
    assert len(database.requests(cosmos.partition, "Batch")) == 1


@pytest.mark.parametrize("when", list(When))
@pytest.mark.parametrize("status", [408, 410, 500, 502])
async def test_a_commit_that_may_have_happened_is_doubtful(
    database: Database, cosmos: Subject, status: int, when: When
) -> None:
    """These statuses do not say whether the batch ran, so the store raises `Doubtful` (result unknown)."""
    database.server.faults.add(batch_fault(status=status, when=when))
    failure = await failed_commit(cosmos)
    assert type(failure) is Doubtful
    assert await is_written(cosmos) == [when is When.AFTER] * 2


async def test_a_repeated_503_is_doubtful_and_both_requests_are_reported(database: Database, cosmos: Subject) -> None:
    """The SDK resends a commit once after a 503, and that retry cannot be turned off."""
    database.server.faults.add(batch_fault(status=503, times=2))
    assert type(await failed_commit(cosmos)) is Doubtful
    assert statuses(cosmos.events) == [503, 503]


@pytest.mark.parametrize("when", list(When))
async def test_a_dropped_connection_is_doubtful(database: Database, cosmos: Subject, when: When) -> None:
    """The commit's result is unknown, and the SDK must not resend it."""
    database.server.faults.add(batch_fault(drop=True, when=when))
    assert type(await failed_commit(cosmos)) is Doubtful
    assert statuses(cosmos.events) == [0]
    assert len(database.requests(cosmos.partition, "Batch")) == 1
    assert await is_written(cosmos) == [when is When.AFTER] * 2


async def test_a_commit_that_times_out_is_doubtful(database: Database, cosmos: Subject) -> None:
    cosmos.store = database.store(commit_seconds=_TIMEOUT_SECONDS, hook=cosmos.events.append)
    database.server.faults.add(batch_fault(delay_ms=_DELAY_MS, when=When.AFTER))
    assert type(await failed_commit(cosmos)) is Doubtful
    assert statuses(cosmos.events) == [0]


async def test_a_cancelled_commit_stays_cancelled(database: Database, cosmos: Subject) -> None:
    """When the host stops a function, the cancellation must propagate. The request still appears in telemetry."""
    database.server.faults.add(batch_fault(hold=True))
    commit = asyncio.create_task(cosmos.store.commit(cosmos.partition, [Create("marker", {})]))
    await database.server.holds.until(1)
    commit.cancel()
    with pytest.raises(asyncio.CancelledError):
        await commit
    database.server.holds.release()
    assert statuses(cosmos.events) == [0]


async def test_status_413_raises_too_large(database: Database, cosmos: Subject) -> None:
    """Cosmos DB may find a request too large even though it passed the store's own size check."""
    for place in ({}, {"operation_index": 0}):
        database.server.faults.add(batch_fault(status=413, **place))
        with pytest.raises(TooLarge):
            await cosmos.store.commit(cosmos.partition, [Create("marker", {})])


@pytest.mark.parametrize("place", [{}, {"operation_index": 0}])
async def test_a_bad_request_error_propagates_unchanged(
    database: Database, cosmos: Subject, place: dict[str, int]
) -> None:
    """A 400 indicates a bug, so it is not mapped to a transient failure or a rejection."""
    database.server.faults.add(batch_fault(status=400, **place))
    with pytest.raises(HttpResponseError) as raised:
        await cosmos.store.commit(cosmos.partition, [Create("marker", {})])
    assert raised.value.status_code == 400
    assert raised.value.__cause__ is not raised.value


async def test_a_404_inside_a_batch_is_a_failed_precondition(cosmos: Subject) -> None:
    """A 404 for one operation means that its document was deleted after it was read."""
    with pytest.raises(PreconditionFailed) as refused:
        await cosmos.store.commit(cosmos.partition, [Create("a", {}), Delete("gone", '"x"')])
    assert refused.value.index == 1
    assert statuses(cosmos.events) == [404]


@pytest.mark.parametrize(
    ("status", "substatus"), [(408, 0), (410, 0), (429, 0), (449, 0), (500, 0), (503, 0), (401, 0), (403, 0)]
)
async def test_a_failed_read_is_transient(database: Database, cosmos: Subject, status: int, substatus: int) -> None:
    """If a failed read of a marker returned None, a duplicate would look like a new message."""
    database.server.faults.add(Fault(operation="Read", status=status, substatus=substatus, times=9))
    with pytest.raises(TransientFailure) as failed:
        await cosmos.store.read(cosmos.partition, "marker")
    assert type(failed.value) is TransientFailure


async def test_a_read_of_a_missing_container_is_transient(database: Database, cosmos: Subject) -> None:
    """A 404 with substatus 1003 means that the container is missing. Messages wait until an operator creates it."""
    await cosmos.store.commit(cosmos.partition, [Create("marker", {})])
    database.server.faults.add(Fault(operation="Read", status=404, substatus=1003))
    with pytest.raises(TransientFailure):
        await cosmos.store.read(cosmos.partition, "marker")


async def test_a_read_behind_its_bookmark_is_transient(cosmos: Subject) -> None:
    """`bookmark` is a Cosmos DB session token. The read must fail if the replica has not caught up with that token."""
    await cosmos.store.commit(cosmos.partition, [Create("marker", {})])
    with pytest.raises(TransientFailure):
        await cosmos.store.read(cosmos.partition, "marker", bookmark="0:-1#999999999")
    with pytest.raises(TransientFailure):
        await cosmos.store.read_many(cosmos.partition, ["marker"], bookmark="0:-1#999999999")
    assert await cosmos.store.read(cosmos.partition, "marker", bookmark="0:-1#1") is not None
    assert await cosmos.store.read_many(cosmos.partition, ["marker"], bookmark="0:-1#1")


@pytest.mark.parametrize(
    "read",
    [
        lambda store, partition: store.read(partition, "marker"),
        lambda store, partition: store.read_many(partition, ["marker"]),
        lambda store, partition: store.read_across([(partition, f"m{n}") for n in range(10)]),
    ],
    ids=["read", "read_many", "read_across"],
)
async def test_reads_never_go_backwards(
    database: Database,
    cosmos: Subject,
    monkeypatch: pytest.MonkeyPatch,
    read: Callable[[CosmosStore, str], Awaitable[object]],
) -> None:
    """A read fails if its replica has older data than the replica that served an earlier read."""
    await cosmos.store.commit(cosmos.partition, [Create("order", {})])
    assert await cosmos.store.read(cosmos.partition, "order") is not None
    monkeypatch.setattr(database.server.store, "position", lambda _, range_id: Position(range_id, lsn=1))
    with pytest.raises(TransientFailure):
        await read(cosmos.store, cosmos.partition)


@pytest.mark.parametrize("fault", [{"drop": True}, {"delay_ms": _DELAY_MS}])
async def test_a_read_without_a_response_is_transient(
    database: Database, cosmos: Subject, fault: dict[str, Any]
) -> None:
    """The fault is injected twice, because aiohttp retries a read once after a dropped connection."""
    store = database.store(read_seconds=_TIMEOUT_SECONDS, hook=cosmos.events.append)
    database.server.faults.add(Fault(operation="Read", times=2, **fault))
    with pytest.raises(TransientFailure) as failed:
        await store.read(cosmos.partition, "marker")
    assert type(failed.value) is TransientFailure
    assert statuses(cosmos.events) == [0]


async def test_the_same_client_recovers_after_an_outage(tmp_path: Path, unused_tcp_port: int) -> None:
    """During the outage, commits raise `Doubtful` (result unknown) and reads raise `TransientFailure`."""
    serving = functools.partial(Cosmos.serving, port=unused_tcp_port, db=tmp_path / "db", topology=SHOP_TOPOLOGY)
    async with AsyncExitStack() as stack:
        async with serving() as server:
            account = Account.from_connection_string(server.connection_string)
            client = await stack.enter_async_context(open_client(account))
            container = await open_container(client, "retail", "orders", partition_key_path="/orderId")
            store = CosmosStore(container=container, partition_property="orderId")
            await store.commit("1", [Create("before", {})])
        with pytest.raises(Doubtful):
            await store.commit("1", [Create("meanwhile", {})])
        with pytest.raises(TransientFailure):
            await store.read("1", "before")
        async with serving():
            await store.commit("1", [Create("after", {})])
            there = [id for id in ("before", "meanwhile", "after") if await store.read("1", id)]
    assert there == ["before", "after"]


async def test_errors_show_status_codes_and_not_the_response_text(database: Database, cosmos: Subject) -> None:
    """The response text may quote a document, so it must not reach a log."""
    database.server.faults.add(batch_fault(status=449, substatus=7))
    failure = await failed_commit(cosmos)
    assert "449/7" in str(failure)
    assert "Injected" not in str(failure)
