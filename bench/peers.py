"""Compare this library's cost per message with that of hand-written code and other libraries, on the same database.

    python -m bench.peers [--messages 100] [--rounds 15] [--keep]

Every implementation parses an order, writes one document and records the message. CPU time is relative to one bare SDK
batch request from the asynchronous client. The account has Strong consistency, as in the templates.

`adapters/` has the hand-written implementations and the Cosmos DB backends for Powertools and idemkit. `make bench`
installs those libraries from `requirements-peers.txt`.
"""

import argparse
import asyncio
import os
import tempfile
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from azure.core.pipeline.transport import RequestsTransport
from azure.cosmos import ContainerProxy as BlockingContainer
from azure.cosmos import CosmosClient as BlockingClient
from azure.cosmos.aio import ContainerProxy
from azure.functions.servicebus import ServiceBusMessage

from local.stack import Stack
from shared.app import IdempotentApp
from shared.idempotency import Delivery
from shared.stores.cosmos import CosmosStore
from shared.stores.cosmos_account import Account, open_client, open_container

from . import cost, picture
from .adapters.by_hand import ByHand
from .adapters.idemkit_on_cosmos import Idemkit, check
from .adapters.order import document_of
from .adapters.powertools_on_cosmos import Powertools
from .measuring import Variant, as_delivery, forget_keys, measure, print_tables
from .messages import Baseline, Library, example_marker, placed_orders, with_telemetry


@contextmanager
def blocking(connection_string: str) -> Iterator[BlockingContainer]:
    """Open the orders container with a synchronous client that has the same settings as `open_client`."""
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


def protected_by_once(container: ContainerProxy) -> Callable[[ServiceBusMessage, Delivery], Awaitable[None]]:
    """Return a function that writes the order under `@app.once`. It reads its connection from the environment."""
    app = IdempotentApp(database="retail")
    keys = app.container("orders", partition_key="/orderId")

    @app.once(
        "orders",
        identity=lambda message: message.message_id,
        fingerprint=ServiceBusMessage.get_body,
        container=keys,
        in_doubt="repeat",
    )
    async def place_order(message: ServiceBusMessage, delivery: Delivery) -> None:  # noqa: ARG001 - `once` reads it
        await container.create_item(document_of(delivery))

    return place_order


def variants(container: ContainerProxy, blocking_container: BlockingContainer, marker: dict[str, Any]) -> list[Variant]:
    library = Library(CosmosStore(container=container, partition_property="orderId"))
    once = protected_by_once(container)
    by_hand, idemkit, powertools = ByHand(container), Idemkit(container), Powertools(blocking_container)
    return [
        Variant(name="baseline: the SDK alone", handle=Baseline(container, marker).handle),
        with_telemetry("this library, default telemetry", container),
        library.variant("this library, no telemetry"),
        Variant(
            name="this library, once",
            handle=lambda both: once(*both),
            prepare=lambda message: (message, as_delivery(message)),
            reset=lambda: forget_keys(once),
        ),
        Variant(name="by hand: transactional batch", handle=by_hand.transactional_batch),
        Variant(name="by hand: create, then write", handle=by_hand.create_then_write),
        Variant(name="by hand: read, then write", handle=by_hand.read_then_write),
        Variant(name="idemkit", handle=idemkit.consume, reset=idemkit.reset),
        Variant(name="Powertools for AWS Lambda", handle=powertools.consume, reset=powertools.reset, threads=True),
    ]


async def run(count: int, rounds: int, *, keep: bool) -> None:
    marker = await example_marker()
    with tempfile.TemporaryDirectory() as logs:
        async with Stack.running(host=False, logs=Path(logs)) as stack:
            await stack.cosmos.channel.call("POST", "/_local/consistency", {"level": "Strong"})
            address = stack.cosmos.connection_string
            os.environ.update(CosmosConnection=address, AzureWebJobsStorage="UseDevelopmentStorage=true")
            async with open_client(Account.from_connection_string(address)) as client:
                container = await open_container(client, "retail", "orders", partition_key_path="/orderId")
                await check(container)
                with blocking(address) as blocking_container:
                    compared = variants(container, blocking_container, marker)
                    results = await measure(stack.cosmos, compared, placed_orders, count=count, rounds=rounds)
    print_tables(compared, results)
    costs = cost.of(compared, results)
    print("", *cost.tables(costs), sep="\n")
    if keep:
        cost.write(costs)
        picture.draw_all(costs)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--messages", type=int, default=100, help="messages in each measurement (default 100)")
    parser.add_argument("--rounds", type=int, default=15, help="number of rounds (default 15)")
    parser.add_argument("--keep", action="store_true", help="write the results to cost.json and the pictures")
    args = parser.parse_args()
    asyncio.run(run(args.messages, args.rounds, keep=args.keep))


if __name__ == "__main__":
    main()
