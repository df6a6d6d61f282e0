"""Compare the CPU time of `once` on its default store, Table storage, with that of hand-written requests.

    python -m bench.table_keys [--messages 60] [--rounds 11]

The function does no work of its own. `measuring.py` describes the method.
"""

import argparse
import asyncio
import os
import tempfile
from dataclasses import dataclass
from pathlib import Path

from azure.core import MatchConditions
from azure.core.exceptions import ResourceExistsError
from azure.data.tables import UpdateMode
from azure.data.tables.aio import TableClient
from azure.functions.servicebus import ServiceBusMessage

from local.stack import Stack
from shared.app import IdempotentApp

from .measuring import Phase, Variant, forget_keys, measure, print_tables
from .messages import placed_orders


@dataclass(frozen=True, slots=True)
class ByHand:
    """Claims a key and then marks it as finished. After a conflict, it reads the key instead."""

    keys: TableClient

    async def handle(self, message: ServiceBusMessage) -> None:
        partition = str(message.message_id).replace("/", "-")
        key = {"PartitionKey": partition, "RowKey": "orders"}
        try:
            claim = await self.keys.create_entity(key)
        except ResourceExistsError:
            await self.keys.get_entity(partition, "orders")
            return
        finished = key | {"finished": True}
        await self.keys.update_entity(
            finished, UpdateMode.REPLACE, etag=claim["etag"], match_condition=MatchConditions.IfNotModified
        )

    def variant(self, name: str) -> Variant:
        return Variant(name=name, handle=self.handle, prepare=lambda message: message)


def protected_by_once() -> Variant:
    """Return an empty function under `@app.once`. It reads its connection from the environment."""

    @IdempotentApp().once("orders", identity=lambda message: message.message_id)
    async def place_order(message: ServiceBusMessage) -> None: ...

    return Variant(
        name="this library, once",
        handle=place_order,
        prepare=lambda message: message,
        reset=lambda: forget_keys(place_order),
    )


async def run(logs: Path, count: int, rounds: int) -> None:
    async with Stack.running(host=False, azurite=True, logs=logs) as stack:
        storage = stack.services.settings()["AzureWebJobsStorage"]
        os.environ.update(AzureWebJobsStorage=storage)
        async with (
            TableClient.from_connection_string(storage, "ByHand") as default_client,
            TableClient.from_connection_string(storage, "ByHand", use_env_settings=False) as tuned_client,
        ):
            await default_client.create_table()
            baseline = ByHand(default_client).variant("by hand")
            compared = [protected_by_once(), ByHand(tuned_client).variant("by hand, without proxy detection")]
            variants = [baseline, *compared]
            results = await measure(stack.cosmos, variants, placed_orders, count=count, rounds=rounds)
    print_tables(variants, results)
    print(f"| keys in Table storage | {' | '.join(Phase)} |")
    print("|---" * (len(Phase) + 1) + "|")
    for variant in compared:
        ratios = [samples[variant.name].cpu_ratio(samples[baseline.name]) for samples in results.values()]
        print(f"| {variant.name} | {' | '.join(f'{ratio:.2f} ×' for ratio in ratios)} |")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--messages", type=int, default=60, help="messages in each measurement (default 60)")
    parser.add_argument("--rounds", type=int, default=11, help="number of rounds (default 11)")
    args = parser.parse_args()
    with tempfile.TemporaryDirectory() as logs:
        asyncio.run(run(Path(logs), args.messages, args.rounds))


if __name__ == "__main__":
    main()
