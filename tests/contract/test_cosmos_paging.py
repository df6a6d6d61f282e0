"""Tests that a query returns each document exactly once, even if a page is throttled or a partition splits."""

from uuid import uuid4

import pytest
import pytest_asyncio
from azure.cosmos import PartitionKey

from local.cosmos.faults import Fault
from shared.idempotency import Create, TransientFailure
from shared.stores.cosmos_paging import Query
from tests.support.clock import ManualClock

pytestmark = pytest.mark.asyncio(loop_scope="package")

SPLIT = {"status": 410, "substatus": 1002}
THROTTLED = {"status": 429, "retry_after_ms": 10}


@pytest_asyncio.fixture(scope="module", loop_scope="package")
async def container(database):
    """Create a container with thirty documents in two physical partitions."""
    owner = await database.client.create_database(uuid4().hex)
    container = await owner.create_container("c", PartitionKey("/orderId"), offer_throughput=12_000)
    for n in range(30):
        await database.store(container=container).commit(str(n % 6), [Create(str(n), {"n": n, "day": "d"})])
    return container


async def numbers(container, order="", **options):
    query = Query(container, "SELECT * FROM c " + order, page_size=4, **{"clock": ManualClock()} | options)  # noqa: S608
    return sorted([item["n"] async for item in query.items()])


@pytest.mark.parametrize("order", ["", "ORDER BY c.n"])
@pytest.mark.parametrize("fault", [SPLIT, THROTTLED])
@pytest.mark.parametrize("request_number", [1, 2, 3, 6])
async def test_nothing_is_repeated_or_missed(database, container, fault, request_number, order):
    database.server.faults.add(Fault(operation="Query", every=request_number, **fault))
    assert await numbers(container, order) == list(range(30))
    assert not database.server.faults.pending()


async def test_a_split_inside_one_partition_repeats_nothing(database, container):
    database.server.faults.add(Fault(operation="Query", every=2, **SPLIT))
    assert await numbers(container, partition_key="0") == [0, 6, 12, 18, 24]


async def test_only_the_throttled_page_is_requested_again(database, container):
    calm, busy, clock = [], [], ManualClock()
    await numbers(container, hook=calm.append)
    database.server.faults.add(Fault(operation="Query", every=2, times=None, **THROTTLED))
    started = clock.monotonic()
    assert await numbers(container, hook=busy.append, clock=clock) == list(range(30))
    assert [call.status for call in busy] == [200] + [429, 200] * (len(calm) - 1)
    assert clock.monotonic() - started == pytest.approx(0.01 * (len(calm) - 1))


async def test_retries_are_bounded(database, container):
    calls = []
    database.server.faults.add(Fault(operation="Query", times=None, **THROTTLED))
    with pytest.raises(TransientFailure, match="429"):
        await numbers(container, hook=calls.append)
    assert len(calls) == 10


@pytest.mark.parametrize("fault", [SPLIT, THROTTLED])
async def test_having_counts_each_document_once(database, container, fault):
    database.server.faults.add(Fault(operation="Query", every=2, **fault))
    assert len([each async for each in database.store(container=container).having("day", "d")]) == 30
    assert not database.server.faults.pending()
