"""What a request costs does not grow with what else is stored: counted in documents and in steps, never in time."""

import json
from collections.abc import Callable, Iterator
from typing import Any

import pytest
from azure.cosmos.aio import ContainerProxy

from local.cosmos import Cosmos, sql
from local.cosmos.clock import Clock
from local.cosmos.container import Container
from local.cosmos.faults import RequestSummary
from local.cosmos.items import Scope
from local.cosmos.journal import Journal
from local.cosmos.operations import Kind, Operation
from local.cosmos.pages import Pages
from local.cosmos.storage import open_storage
from local.cosmos.store import Store

from .outcomes import ORDER, create

METRICS = "x-ms-documentdb-query-metrics"
FULL_BATCH = 100
KEY = '["1"]'
FEW, MANY = 300, 3000
LEEWAY = 1.5  # a tree of ten times the size is a level deeper; reading it through would be ten times as much


async def examined(container: ContainerProxy, query: str, *values: object, **options: Any) -> tuple[list[Any], int]:
    """Results, and how many documents were looked at for them by the service's own metrics."""
    parameters: list[dict[str, object]] = [{"name": f"@{n}", "value": value} for n, value in enumerate(values)]
    pages = container.query_items(
        query, parameters=parameters, populate_query_metrics=True, continuation_token_limit=4, **options
    ).by_page()
    found, looked_at = [], 0
    async for page in pages:
        found.extend([item async for item in page])
        header = container.client_connection.last_response_headers[METRICS]
        looked_at += int(dict(pair.split("=") for pair in header.split(";"))["retrievedDocumentCount"])
    return found, looked_at


@pytest.fixture
async def full(orders: ContainerProxy) -> ContainerProxy:
    """A partition of 500 documents, n0 to n499, and one document elsewhere with an id of theirs."""
    for start in range(0, 5 * FULL_BATCH, FULL_BATCH):
        await orders.execute_item_batch([create(f"n{start + n}", n=start + n) for n in range(FULL_BATCH)], ORDER)
    await orders.create_item({"id": "n7", "orderId": "another"})
    return orders


@pytest.mark.parametrize(
    ("where", "expected", "looked_at"),
    [
        ("c.id = @0", ["n7"], 1),
        ("'n7' = c.id", ["n7"], 1),
        ("c['id'] IN (@0, @1, @2, 'missing')", ["n300", "n7", "n9"], 3),
        ("c.n > 8 AND (c.id IN (@0, @1) AND c.n < 100)", ["n9"], 2),
        ("c.id = @0 AND c.id IN (@1, @2)", [], 0),
        ("c.id = @0 OR (c.id = @1 AND c.n = 9)", ["n7", "n9"], 2),
        ("c.id = 7", [], 0),
        ("c.id IN (['n7'], {'a': 1}, null)", [], 0),
        ("c.id IN (@0, c.other)", ["n7"], 500),
        ("NOT (c.id != @0)", ["n7"], 500),
        ("c.id = @0 OR c.n = 9", ["n7", "n9"], 500),
    ],
)
async def test_a_filter_on_ids_looks_at_those_documents_only(
    full: ContainerProxy, where: str, expected: list[str], looked_at: int
) -> None:
    """Where ids are named, by whatever conjunction, they are looked up; else the partition is read, and no more."""
    query = " ".join(["SELECT VALUE c.id FROM c WHERE", where])
    found = await examined(full, query, "n7", "n9", "n300", partition_key=ORDER)
    assert (sorted(found[0]), found[1]) == (expected, looked_at)


async def test_ids_are_looked_up_across_partitions(full: ContainerProxy) -> None:
    """Without a partition key, an id is looked up in all partitions."""
    assert await examined(full, "SELECT VALUE c.orderId FROM c WHERE c.id = @0", "n7") == ([ORDER, "another"], 2)


async def test_documents_named_by_id_and_partition_are_looked_up(full: ContainerProxy) -> None:
    """One that has the id in another partition is not looked at, unless the filter may mean it."""
    query = (
        "SELECT VALUE c.orderId FROM c WHERE (c.id = @0 AND c.orderId IN (@1, @2)) OR (c.id = 'n9' AND c.orderId = @1)"
    )
    assert await examined(full, query, "n7", "another", "missing") == (["another"], 1)
    assert await examined(full, query, "n7", "another", ["a list"]) == (["another"], 3)


async def test_ids_are_looked_up_before_ordering_and_counting(full: ContainerProxy) -> None:
    """ORDER BY and aggregates over named ids touch no other document either."""
    ordered = "SELECT VALUE c.id FROM c WHERE c.id IN (@0, @1) ORDER BY c.n DESC"
    assert await examined(full, ordered, "n7", "n9", partition_key=ORDER) == (["n9", "n7"], 2)
    counted = "SELECT VALUE COUNT(1) FROM c WHERE c.id IN (@0, @1)"
    assert await examined(full, counted, "n7", "missing", partition_key=ORDER) == ([1], 1)


@pytest.mark.parametrize(
    ("query", "expected", "looked_at"),
    [
        ("SELECT VALUE COUNT(1) FROM c", [500], 0),
        ("SELECT VALUE COUNT(null) FROM root", [500], 0),
        ("SELECT VALUE COUNT(undefined) FROM c", [0], 500),
        ("SELECT VALUE COUNT(c.missing) FROM c", [0], 500),
        ("SELECT VALUE COUNT(1) FROM c WHERE c.n < 3", [3], 500),
        ("SELECT VALUE COUNT(1) FROM c JOIN x IN c.xs", [0], 500),
    ],
)
async def test_all_documents_are_counted_without_looking(
    full: ContainerProxy, query: str, expected: list[int], looked_at: int
) -> None:
    """A count of everything is the number of rows; any other count looks at the documents."""
    assert await examined(full, query, partition_key=ORDER) == (expected, looked_at)


async def test_a_count_across_partitions_is_as_cheap(cosmos: Cosmos, full: ContainerProxy) -> None:
    """The client asks each range for its count and adds them up; expired documents do not count."""
    await full.create_item({"id": "old", "orderId": "another", "ttl": 1})
    assert await examined(full, "SELECT VALUE COUNT(1) FROM c") == ([502], 0)
    cosmos.clock.advance(1)
    assert await examined(full, "SELECT VALUE COUNT(1) FROM c") == ([501], 0)


async def test_pages_of_ids_look_each_up_once(full: ContainerProxy) -> None:
    """The second page goes on where the first stopped; only the document that did not fit is seen twice."""
    ids = [f"n{n}" for n in range(100, 160)]
    names = ", ".join(f"@{n}" for n in range(len(ids)))
    query = f"SELECT VALUE c.id FROM c WHERE c.id IN ({names})"  # noqa: S608 - names of parameters only
    assert await examined(full, query, *ids, partition_key=ORDER, max_item_count=25) == (ids, len(ids) + 2)


class Stepper:
    """A store of its own whose database counts its steps."""

    def __init__(self, documents: int) -> None:
        self._connection = open_storage(":memory:")
        self._steps = 0
        self.store = Store(self._connection, Clock())
        self.store.catalog.create_database({"id": "d"})
        definition = {"id": "c", "partitionKey": {"paths": ["/key"], "version": 2}, "defaultTtl": 86_400}
        self.container: Container = self.store.catalog.create_container("d", definition, None)
        for n in range(documents):
            self.write(n)
            self.write(n, key="another")

    def write(self, n: int, key: str = "1") -> None:
        self.store.write(self.container, json.dumps([key]), Operation(Kind.CREATE, None, {"id": f"n{n}", "key": key}))

    def count(self) -> int:
        self._steps += 1
        return 0

    def steps(self, work: Callable[["Stepper"], object]) -> int:
        """Instructions of SQLite's virtual machine that the work takes."""
        self._steps = 0
        self._connection.set_progress_handler(self.count, 1)
        work(self)
        self._connection.set_progress_handler(None, 1)
        return self._steps

    def page(self, where: str, size: int) -> None:
        query = sql.parse({"query": " ".join(["SELECT * FROM c WHERE", where])})
        ids = query.ids()
        scope = Scope(partition_key=KEY, ids=None if ids is None else tuple(sorted(ids)))
        Pages(self.store.items).page(self.container, query, scope, size, {})

    def poll(self) -> None:
        end = self.store.position(self.container, "0").lsn
        assert list(self.store.items.changes(self.container, Scope(range_id="0"), end - 1, 0)) != []

    def close(self) -> None:
        self._connection.close()


@pytest.fixture(scope="module")
def steppers() -> Iterator[tuple[Stepper, Stepper]]:
    few, many = Stepper(FEW), Stepper(MANY)
    yield few, many
    few.close()
    many.close()


@pytest.mark.parametrize(
    "work",
    [
        pytest.param(lambda one: one.page("c.id IN ('n1', 'n200')", 10), id="ids"),
        pytest.param(lambda one: one.page("true", 10), id="first page of a partition"),
        pytest.param(lambda one: one.write(10_000), id="write"),
        pytest.param(lambda one: one.poll(), id="end of the change feed"),
        pytest.param(lambda one: one.store.purge(), id="purge of nothing"),
    ],
)
def test_the_database_takes_as_many_steps_for_ten_times_the_documents(
    steppers: tuple[Stepper, Stepper], work: Callable[[Stepper], object]
) -> None:
    """Look-ups, pages, writes, the end of the feed and the purge cost the same in a large partition."""
    few, many = (one.steps(work) for one in steppers)
    assert 0 < many <= few * LEEWAY


def test_the_log_of_requests_keeps_the_last_and_counts_all() -> None:
    """Entries go when there are too many of them; the totals do not forget."""
    journal = Journal(kept=3)
    for n in range(10):
        journal.record(RequestSummary("Read" if n % 2 else "Batch", True, "orders", ["1"], 1), 200, 0, 1.0, "", True)
    log = journal.as_json("orders")
    assert [entry["n"] for entry in log["requests"]] == [8, 9, 10]
    assert log["totals"] == {"Batch": 5, "Read": 5}
    assert journal.as_json("orders", "Read")["totals"] == {"Read": 5}
    assert journal.as_json("customers")["totals"] == {}
