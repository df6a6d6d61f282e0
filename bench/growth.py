"""Measure whether the cost of a message grows with the number of markers in its container.

    python -m bench.growth [--markers 1000 10000 100000 1000000] [--messages 100] [--rounds 10]

The local Cosmos DB server starts from a prepared SQLite file, with one container for each value of `--markers`. To fill
a container quickly, one deduplication marker is written with the server's storage code and then copied with SQL.
`measuring.py` describes how the cost is measured.
"""

import argparse
import asyncio
import sys
import tempfile
import time
from collections.abc import AsyncIterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path
from typing import Any

import aiohttp

from local.cosmos import partition_keys
from local.cosmos.clock import Clock
from local.cosmos.container import Container
from local.cosmos.item import Item, compact
from local.cosmos.storage import open_storage, transaction
from local.cosmos.store import Store
from local.stack import Cosmos
from local.stack.cosmos import start_cosmos
from local.stack.launcher import Launcher
from local.stack.supervisor import TOPOLOGY
from shared.stores.cosmos import CosmosStore
from shared.stores.cosmos_account import Account, open_client, open_container

from .measuring import Phase, Variant, measure
from .messages import DAY, Library, example_marker, placed_orders

DATABASE = "growth"
_MARKERS_PER_TRANSACTION = 50_000
"""How many markers are inserted in one SQLite transaction. A progress dot is printed after each transaction."""
_ZERO = "0000000"
"""A placeholder in the id and partition key of the template marker that is copied to fill a container.

In each copy, the placeholder is replaced with the copy's sequence number.
"""
_COPIES = """
WITH RECURSIVE numbers(n, text) AS (
    SELECT :first, printf('%07d', :first) UNION ALL SELECT n + 1, printf('%07d', n + 1) FROM numbers WHERE n + 1 < :end)
INSERT INTO items SELECT container, replace(partition_key, :zero, text), replace(id, :zero, text), range_id,
    effective_key, number + n, version + n, lsn, written_at, ttl, etag, replace(body, :zero, text)
FROM numbers, items WHERE container = :container AND partition_key = :partition_key AND id = :id
"""


def fill(file: Path, sizes: Sequence[int], marker: dict[str, Any]) -> None:
    """For each number in `sizes`, create a container with that many markers, each in its own logical partition."""
    connection = open_storage(str(file))
    try:
        store = Store(connection, Clock())
        store.catalog.create_database({"id": DATABASE})
        number = 1
        for size in sizes:
            key = {"paths": ["/orderId"], "kind": "Hash", "version": 2}
            definition = {"id": str(size), "partitionKey": key, "defaultTtl": -1}
            container = store.catalog.create_container(DATABASE, definition, None)
            marked = _first(container, number, marker)
            store.items.put(container, marked)
            which = {"container": container.rid, "partition_key": marked.partition_key, "id": marked.id, "zero": _ZERO}
            for first in range(1, size, _MARKERS_PER_TRANSACTION):
                with transaction(connection):
                    connection.execute(
                        _COPIES, which | {"first": first, "end": min(first + _MARKERS_PER_TRANSACTION, size)}
                    )
                print(".", end="", flush=True, file=sys.stderr)
            number += size
    finally:
        connection.close()


def _first(container: Container, number: int, marker: dict[str, Any]) -> Item:
    """Return the marker that is copied to fill a container.

    All copies get the same partition key hash (effective partition key). That is harmless, because none is read.
    """
    order_id, marker_id = f"old-{_ZERO}", f"marker-{_ZERO}"
    partition_key = partition_keys.canonical([order_id])
    return Item(
        partition_key=partition_key,
        id=marker_id,
        range_id=container.ranges[0].id,
        effective_key=container.effective_key(partition_key),
        number=number,
        version=number,
        lsn=1,
        written_at=time.time(),
        ttl=DAY.seconds,
        etag='"0"',
        body=compact(marker | {"id": marker_id, "orderId": order_id, "ttl": DAY.seconds}),
    )


@asynccontextmanager
async def database_on(file: Path) -> AsyncIterator[Cosmos]:
    """Run the local Cosmos DB server on this database file, in a separate process."""
    async with AsyncExitStack() as exits:
        session = await exits.enter_async_context(aiohttp.ClientSession())
        yield await start_cosmos(Launcher(exits, session, file.parent), 0, TOPOLOGY, file)


async def run(sizes: Sequence[int], count: int, rounds: int) -> None:
    marker = await example_marker()
    with tempfile.TemporaryDirectory() as folder:
        file = Path(folder, "markers.db")
        fill(file, sizes, marker)
        async with (
            database_on(file) as cosmos,
            open_client(Account.from_connection_string(cosmos.connection_string)) as client,
        ):
            variants: list[Variant] = []
            for size in sizes:
                container = await open_container(client, DATABASE, str(size), partition_key_path="/orderId")
                library = Library(CosmosStore(container=container, partition_property="orderId"))
                variants.append(library.variant(f"{size:,}"))
            results = await measure(cosmos, variants, placed_orders, count=count, rounds=rounds)
    print("| stored markers |", " | ".join(Phase), "|")
    print("|---|" + "---|" * len(Phase))
    smallest, *larger = variants
    for variant in larger:
        ratios = [samples[variant.name].cpu_ratio(samples[smallest.name]) for samples in results.values()]
        print(f"| {variant.name} against {smallest.name} |", " | ".join(f"{ratio:.2f} ×" for ratio in ratios), "|")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    sizes = [10**3, 10**4, 10**5, 10**6]
    parser.add_argument("--markers", type=int, nargs="+", default=sizes, help="marker counts (default %(default)s)")
    parser.add_argument("--messages", type=int, default=100, help="messages in each measurement (default 100)")
    parser.add_argument("--rounds", type=int, default=10, help="number of rounds (default 10)")
    args = parser.parse_args()
    asyncio.run(run(args.markers, args.messages, args.rounds))


if __name__ == "__main__":
    main()
