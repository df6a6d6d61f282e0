"""Compare the CPU time of `@app.once` with that of Powertools for AWS Lambda, for small and large bodies.

    python -m bench.once [--messages 30] [--rounds 7]

Both libraries protect an empty `def` function, keep their keys in the same store, and compare the body as JSON. Every
message is new. `make bench` installs Powertools from `requirements-peers.txt`.
"""

import argparse
import asyncio
import json
import os
import statistics
import tempfile
import uuid
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

import azure.functions as func
from aws_lambda_powertools.utilities.idempotency import IdempotencyConfig, idempotent_function
from aws_lambda_powertools.utilities.idempotency.persistence.base import BasePersistenceLayer
from azure.cosmos import ContainerProxy
from azure.data.tables import TableClient
from azure.functions.servicebus import ServiceBusMessage

from local.stack import Stack
from shared.app import IdempotentApp
from shared.idempotency import Delivery

from .adapters.powertools_on_cosmos import CosmosPersistenceLayer, LambdaContext
from .adapters.powertools_on_table import TablePersistenceLayer
from .measuring import MILLISECONDS, Phase, Variant, enqueued, measure
from .peers import blocking

SIZES = {"1 KB": 1_000, "200 KB": 200_000}
_LINE_BYTES = 60

type Pair = tuple[Variant, Variant]
"""The same function under `once` and under Powertools."""


def invoices(size: int, count: int) -> list[Delivery]:
    """Return enqueued invoices of about `size` bytes each, with new ids."""
    lines = [{"sku": f"sku-{n:05}", "quantity": n % 9 + 1, "unitPrice": "19.99"} for n in range(size // _LINE_BYTES)]
    ids = [uuid.uuid4().hex for _ in range(count)]
    bodies = {id: json.dumps({"id": id, "lines": lines}).encode() for id in ids}
    return [enqueued(Delivery(source="invoices", message_id=id, body=body)) for id, body in bodies.items()]


def with_powertools(store: BasePersistenceLayer, content: str) -> Callable[[dict[str, Any]], None]:
    """Protect an empty function. `content` is the JMESPath expression for what is compared."""
    config = IdempotencyConfig(
        event_key_jmespath="id", payload_validation_jmespath=content, lambda_context=LambdaContext()
    )

    def work(record: dict[str, Any]) -> None: ...

    protected = idempotent_function(work, data_keyword_argument="record", persistence_store=store, config=config)
    return lambda record: protected(record=record)


def pairs(container: ContainerProxy, table: TableClient) -> dict[str, Pair]:
    app = IdempotentApp(database="retail")
    keys = app.container("orders", partition_key="/orderId")

    def pair(prepare: Callable[[ServiceBusMessage], Any], theirs: Callable[[Any], None], **options: Any) -> Pair:
        name = f"once-{len(app.declarations.once)}"
        ours = app.once(name, **{"fingerprint": "content", "in_doubt": "repeat", **options})(lambda argument: None)  # noqa: ARG005
        variant = partial(Variant, prepare=prepare, threads=True)
        return variant(name=name, handle=ours), variant(name=f"Powertools beside {name}", handle=theirs)

    def of_body(store: BasePersistenceLayer, identity: Callable[[Any], object]) -> Callable[[Any], None]:
        protected = with_powertools(store, "powertools_json(body)")
        return lambda message: protected({"id": identity(message), "body": message.get_body().decode()})

    def of_value() -> Callable[[Any], None]:
        return with_powertools(TablePersistenceLayer(table), "@")

    return {
        "a message, keys in Cosmos DB": pair(
            _unchanged, of_body(CosmosPersistenceLayer(container), _message_id), identity=_message_id, container=keys
        ),
        "a message": pair(_unchanged, of_body(TablePersistenceLayer(table), _message_id), identity=_message_id),
        "a route": pair(
            _as_request, of_body(TablePersistenceLayer(table), _request_id), identity=_request_id, caller=_user
        ),
        "a helper with a dict": pair(_parsed, of_value(), identity=_invoice_id),
        "the same with `stop_on_error`": pair(_parsed, of_value(), identity=_invoice_id, in_doubt="stop_on_error"),
    }


def _unchanged(message: ServiceBusMessage) -> ServiceBusMessage:
    return message


def _parsed(message: ServiceBusMessage) -> object:
    return json.loads(message.get_body())


def _as_request(message: ServiceBusMessage) -> func.HttpRequest:
    headers = {"idempotency-key": message.message_id, "x-ms-client-principal-id": "ada"}
    return func.HttpRequest("POST", "/api/invoices", headers=headers, body=message.get_body())


def _message_id(message: ServiceBusMessage) -> object:
    return message.message_id


def _request_id(request: func.HttpRequest) -> object:
    return request.headers["idempotency-key"]


def _user(request: func.HttpRequest) -> str:
    return str(request.headers["x-ms-client-principal-id"])


def _invoice_id(invoice: dict[str, Any]) -> object:
    return invoice["id"]


async def measured_cells(stack: Stack, compared: dict[str, Pair], count: int, rounds: int) -> dict[str, list[str]]:
    """Return the CPU time of `once`, and its ratio to that of Powertools, for each size."""
    variants = [variant for pair in compared.values() for variant in pair]
    cells: dict[str, list[str]] = {name: [] for name in compared}

    for size in SIZES.values():
        messages = partial(invoices, size)
        results = await measure(stack.cosmos, variants, messages, count=count, rounds=rounds, phases=[Phase.NEW])
        for name, pair in compared.items():
            ours, theirs = (results[Phase.NEW][variant.name] for variant in pair)
            cells[name].append(f"{statistics.median(ours.cpu) * MILLISECONDS:.1f} ms, {ours.cpu_ratio(theirs):.2f} ×")
    return cells


async def run(count: int, rounds: int) -> None:
    with tempfile.TemporaryDirectory() as logs:
        async with Stack.running(host=False, azurite=True, logs=Path(logs)) as stack:
            cosmos = stack.cosmos.connection_string
            storage = stack.services.settings()["AzureWebJobsStorage"]
            os.environ.update(CosmosConnection=cosmos, AzureWebJobsStorage=storage, WEBSITE_AUTH_ENABLED="True")

            with blocking(cosmos) as container, TableClient.from_connection_string(storage, "Powertools") as table:
                table.create_table()
                cells = await measured_cells(stack, pairs(container, table), count, rounds)

    print(f"| `once`, and its multiple of Powertools | {' | '.join(SIZES)} |", "|---|---|---|", sep="\n")
    for name, row in cells.items():
        print(f"| {name} | {' | '.join(row)} |")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--messages", type=int, default=30, help="messages in each measurement (default 30)")
    parser.add_argument("--rounds", type=int, default=7, help="number of rounds (default 7)")
    args = parser.parse_args()
    asyncio.run(run(args.messages, args.rounds))


if __name__ == "__main__":
    main()
