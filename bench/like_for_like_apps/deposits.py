"""Does the work of the README's new app without this library, for a queue and for an event hub."""

import asyncio
import os
import typing
from collections import defaultdict
from http import HTTPStatus
from typing import Any

import azure.functions as func
from azure.core.pipeline.transport import AioHttpTransport
from azure.cosmos.aio import CosmosClient
from azure.cosmos.exceptions import CosmosBatchOperationError, CosmosResourceNotFoundError
from pydantic import BaseModel

from shared.telemetry.logs import quiet_sdks

MARKER_SECONDS = 28 * 86_400

options: dict[str, Any] = {}
if os.environ.get("TUNED_CLIENT"):
    options = {"transport": AioHttpTransport(use_env_settings=False), "no_response_on_write": True}

quiet_sdks()  # as in the library's app; otherwise every request would be logged
app = func.FunctionApp()
client = CosmosClient.from_connection_string(os.environ["CosmosConnection"], **options)  # noqa: SIM112 - its name
accounts = client.get_database_client("bank").get_container_client("accounts")


class Deposit(BaseModel):
    deposit_id: str
    account_id: str
    cents: int


async def add_to_balance(account: str, cents: int) -> tuple[Any, ...]:
    """Return a batch operation that fails if the balance changes after this read."""
    try:
        balance = await accounts.read_item("balance", account)
    except CosmosResourceNotFoundError:
        return "create", ({"id": "balance", "accountId": account, "cents": cents},)

    changed = {"id": "balance", "accountId": account, "cents": balance["cents"] + cents}
    return "replace", ("balance", changed), {"if_match_etag": balance["_etag"]}


async def commit(account: str, deposits: dict[str, Deposit]) -> None:
    """Write the balance in one batch with a marker and an outgoing message for each deposit, by its id."""
    while deposits:
        markers: list[dict[str, Any]] = [{"id": f"marker-{id}", "ttl": MARKER_SECONDS} for id in deposits]
        outbox: list[dict[str, Any]] = [
            {"id": f"outbox-{id}", "subject": "Deposited", "body": deposit.model_dump()}
            for id, deposit in deposits.items()
        ]
        creates = [("create", (document | {"accountId": account},)) for document in (*markers, *outbox)]
        balance = await add_to_balance(account, sum(deposit.cents for deposit in deposits.values()))

        try:
            await accounts.execute_item_batch([*creates, balance], account)
        except CosmosBatchOperationError as error:
            if error.status_code not in (HTTPStatus.CONFLICT, HTTPStatus.PRECONDITION_FAILED):
                raise
            if error.error_index < len(markers):
                duplicate = list(deposits)[error.error_index]
                del deposits[duplicate]
        else:
            return


@app.service_bus_queue_trigger("message", "ServiceBusConnection", "deposits", data_type=func.DataType.BINARY)
async def deposit(message: func.ServiceBusMessage) -> None:
    sent = Deposit.model_validate_json(message.get_body())
    await commit(sent.account_id, {sent.deposit_id: sent})


@app.event_hub_message_trigger(
    "events", "EventHubConnection", "deposits", cardinality=func.Cardinality.MANY, data_type=func.DataType.BINARY
)
async def deposit_batch(events: typing.List[func.EventHubEvent]) -> None:  # noqa: UP006 - the worker needs `List`
    by_account: dict[str, dict[str, Deposit]] = defaultdict(dict)
    for event in events:
        sent = Deposit.model_validate_json(event.get_body())
        by_account[sent.account_id][sent.deposit_id] = sent

    await asyncio.gather(*(commit(account, deposits) for account, deposits in by_account.items()))
