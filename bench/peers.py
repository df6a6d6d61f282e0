"""What one message costs with other people's libraries, and by hand, on the same database.

    python -m bench.peers [--messages 100] [--rounds 15] [--keep]

Powertools for AWS Lambda and idemkit do the work of `messages.py` through the places that they have for a database of
one's own (`adapters/`). Powertools is not async, so it has a floor of its own: the same batch over a blocking client.
`make bench` installs what `requirements-peers.txt` lists.
"""

import argparse
import asyncio
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from azure.core.pipeline.transport import RequestsTransport
from azure.cosmos import ContainerProxy as BlockingContainer
from azure.cosmos import CosmosClient as BlockingClient
from azure.cosmos.aio import ContainerProxy

from local.stack import Stack
from shared.idempotency import Delivery
from shared.retail.orders import order_id_of
from shared.stores.cosmos import CosmosStore
from shared.stores.cosmos_account import Account, open_client, open_container

from . import cost, picture
from .adapters.by_hand import ByHand
from .adapters.idemkit_on_cosmos import Idemkit, check
from .adapters.order import document_of
from .adapters.powertools_on_cosmos import Powertools
from .measuring import Way, measure, print_tables
from .messages import DAY, Floor, Library, example_marker, placed_orders, with_telemetry

BLOCKING_FLOOR = "floor: the SDK's blocking client"


@dataclass(slots=True)
class BlockingFloor:
    """`messages.Floor` over the client that is not async."""

    container: BlockingContainer
    marker: dict[str, Any]
    done: set[str] = field(default_factory=set)

    def handle(self, delivery: Delivery) -> None:
        order_id = order_id_of(delivery)
        marker_id = f"marker-{order_id}"
        if order_id in self.done:
            self.container.read_item(marker_id, order_id)
            return
        marker = self.marker | {"id": marker_id, "orderId": order_id, "ttl": DAY.seconds}
        self.container.execute_item_batch([("create", (marker,)), ("create", (document_of(delivery),))], order_id)
        self.done.add(order_id)


@contextmanager
def blocking(connection_string: str) -> Iterator[BlockingContainer]:
    """The container of orders over a client with the settings of `open_client`."""
    with BlockingClient.from_connection_string(
        connection_string,
        transport=RequestsTransport(use_env_settings=False),
        retry_throttle_total=-1,
        retry_connect=0,
        retry_read=0,
        no_response_on_write=True,
        enable_compact_utf8_item_writes=True,
    ) as client:
        yield client.get_database_client("retail").get_container_client("orders")


def ways(container: ContainerProxy, blocked: BlockingContainer, marker: dict[str, Any]) -> list[Way]:
    library = Library(CosmosStore(container=container, partition_property="orderId"))
    by_hand, idemkit, powertools = ByHand(container), Idemkit(container), Powertools(blocked)
    return [
        Way(name="floor: the SDK alone", handle=Floor(container, marker).handle),
        with_telemetry("this library, default telemetry", container),
        Way(name="this library, no telemetry", handle=library.consume, forget=library.forget),
        Way(name="by hand: transactional batch", handle=by_hand.transactional_batch),
        Way(name="by hand: create, then write", handle=by_hand.create_then_write),
        Way(name="by hand: read, then write", handle=by_hand.read_then_write),
        Way(name="idemkit", handle=idemkit.consume, forget=idemkit.forget),
        Way(name=BLOCKING_FLOOR, handle=BlockingFloor(blocked, marker).handle, threads=True, floor=BLOCKING_FLOOR),
        Way(
            name="Powertools for AWS Lambda",
            handle=powertools.consume,
            forget=powertools.forget,
            threads=True,
            floor=BLOCKING_FLOOR,
        ),
    ]


async def run(count: int, rounds: int, *, keep: bool) -> None:
    marker = await example_marker()
    with tempfile.TemporaryDirectory() as logs:
        async with Stack.running(host=False, logs=Path(logs)) as stack:
            address = stack.cosmos.connection_string
            async with open_client(Account.from_connection_string(address)) as client:
                container = await open_container(client, "retail", "orders", partition_key_path="/orderId")
                await check(container)
                with blocking(address) as blocked:
                    compared = ways(container, blocked, marker)
                    results = await measure(
                        stack.cosmos, compared, placed_orders, count=count, rounds=rounds, concurrencies=(1,)
                    )
    print_tables(compared, results)
    if keep:
        costs = cost.of(compared, results)
        cost.write(costs)
        picture.draw_all(costs)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--messages", type=int, default=100, help="messages in each measurement (default 100)")
    parser.add_argument("--rounds", type=int, default=15, help="how often everything is measured (default 15)")
    parser.add_argument("--keep", action="store_true", help="show the numbers in the READMEs and their picture")
    given = parser.parse_args()
    asyncio.run(run(given.messages, given.rounds, keep=given.keep))


if __name__ == "__main__":
    main()
