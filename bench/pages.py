"""Measure whether the cost of a sorted page grows with the number of documents in its partition.

    python -m bench.pages [--documents 1000 10000] [--rounds 5]

The page has 20 documents, and begins in the middle of the list. The stand-ins run in other processes, so the CPU time
is only that of the library and the SDK.
"""

import argparse
import asyncio
import statistics
import tempfile
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from itertools import batched
from pathlib import Path
from typing import Any

from azure.cosmos import PartitionKey
from azure.cosmos.aio import CosmosClient
from azure.data.tables.aio import TableClient

from local.stack import Stack
from shared.idempotency import Create
from shared.idempotency.database.store import MAX_OPERATIONS
from shared.idempotency.documents.pages import Order
from shared.stores.cosmos import CosmosStore
from shared.stores.cosmos_account import Account, open_client
from shared.stores.table import TableStore

from .measuring import MILLISECONDS

PAGE_SIZE = 20
SORT_VALUES: Mapping[str, Callable[[str], Mapping[str, str]]] = {
    "all different": lambda id: {"at": id},
    "all equal": lambda _: {"at": "today"},
    "all missing": lambda _: {},
}
"""The field to sort by, for a document's id. Each kind of list is in the order of its ids."""

type Store = CosmosStore | TableStore


async def cosmos_store(client: CosmosClient) -> CosmosStore:
    """Create a container that indexes only the listed paths, as the templates do."""
    database = await client.create_database("pages")
    policy: Any = {"includedPaths": [{"path": "/kind/?"}, {"path": "/at/?"}], "excludedPaths": [{"path": "/*"}]}
    container = await database.create_container("charges", PartitionKey("/customer"), indexing_policy=policy)
    return CosmosStore(container=container, partition_property="customer")


def _id(number: int) -> str:
    return f"charge-{number:07}"


async def fill(store: Store, values: str, count: int) -> str:
    """Write a list of `count` documents, and return its partition, whose name has a fixed length."""
    partition = f"{values} {count:07}"
    charges = (Create(id, {"kind": "charge", **SORT_VALUES[values](id)}) for id in map(_id, range(count)))
    for batch in batched(charges, MAX_OPERATIONS):
        await store.commit(partition, batch)
    return partition


async def order_after_middle(store: Store, partition: str, count: int) -> Order:
    middle = await store.read(partition, _id(count // 2))
    assert middle, "The list is incomplete."
    return Order.parse("-at", Order.parse("-at", None).cursor_after(middle))


async def read_page(store: Store, partition: str, order: Order, count: int) -> None:
    """Like `store.page`, ask for one more document, which shows whether another page follows."""
    found = await store.find_sorted(partition, {"kind": "charge"}, order, limit=PAGE_SIZE + 1)
    expected = [_id(count // 2 - 1 - step) for step in range(PAGE_SIZE + 1)]
    assert [document.id for document in found] == expected, "The page has the wrong documents."


async def _cpu_milliseconds(store: Store, partition: str, order: Order, count: int) -> float:
    started = time.process_time()
    await read_page(store, partition, order, count)
    return (time.process_time() - started) * MILLISECONDS


async def _measure(stack: Stack, store: Store, values: str, count: int, rounds: int) -> str:
    """Return a row's cells for the requests, the bytes and the CPU time."""
    partition = await fill(store, values, count)
    order = await order_after_middle(store, partition, count)
    cpu = statistics.median([await _cpu_milliseconds(store, partition, order, count) for _ in range(rounds)])

    if isinstance(store, TableStore):
        calls: list[object] = []
        await read_page(replace(store, hook=calls.append), partition, order, count)
        return f"{len(calls)} | not measured | {cpu:.1f}"

    await stack.cosmos.channel.call("DELETE", "/_local/requests")
    await read_page(store, partition, order, count)
    requests = (await stack.cosmos.channel.call("GET", "/_local/requests"))["requests"]
    return f"{len(requests)} | {sum(request['response_bytes'] for request in requests):,} | {cpu:.1f}"


async def run(counts: Sequence[int], rounds: int) -> None:
    with tempfile.TemporaryDirectory() as logs:
        async with (
            Stack.running(host=False, azurite=True, logs=Path(logs)) as stack,
            open_client(Account.from_connection_string(stack.cosmos.connection_string)) as client,
            TableClient.from_connection_string(stack.services.settings()["AzureWebJobsStorage"], "charges") as table,
        ):
            cosmos = await cosmos_store(client)
            cases: list[tuple[str, Store, str]] = [("Cosmos DB", cosmos, values) for values in SORT_VALUES]
            await table.create_table()
            cases.append(("table", TableStore(table=table, partition_property="customer"), "all different"))

            print("| store | sort values | documents | requests for a page | bytes received | CPU, ms |")
            print("|---|---|---|---|---|---|")
            for name, store, values in cases:
                for count in counts:
                    cells = await _measure(stack, store, values, count, rounds)
                    print(f"| {name} | {values} | {count:,} | {cells} |", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--documents", type=int, nargs="+", default=[1_000, 10_000], help="default: %(default)s")
    parser.add_argument("--rounds", type=int, default=5, help="number of rounds (default 5)")
    args = parser.parse_args()
    asyncio.run(run(args.documents, args.rounds))


if __name__ == "__main__":
    main()
