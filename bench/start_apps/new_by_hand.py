"""Reads a balance, and commits it in one batch with a marker and an outgoing message, as the README's new app does."""

import os

import azure.functions as func
from azure.cosmos.aio import CosmosClient
from azure.cosmos.exceptions import CosmosResourceNotFoundError
from pydantic import BaseModel

app = func.FunctionApp()
client = CosmosClient.from_connection_string(os.environ["CosmosConnection"])  # noqa: SIM112 - the setting's name
accounts = client.get_database_client("bank").get_container_client("accounts")


class Deposit(BaseModel):
    deposit_id: str
    account_id: str
    cents: int


@app.service_bus_queue_trigger("message", "ServiceBusConnection", "deposits")
async def deposit(message: func.ServiceBusMessage) -> None:
    sent = Deposit.model_validate_json(message.get_body())
    try:
        cents = (await accounts.read_item("balance", sent.account_id))["cents"]
    except CosmosResourceNotFoundError:
        cents = 0
    documents = [
        {"id": f"marker-{sent.deposit_id}"},
        {"id": "balance", "cents": cents + sent.cents},
        {"id": f"outbox-{sent.deposit_id}", "body": sent.model_dump()},
    ]
    batch = [("create", (each | {"accountId": sent.account_id},)) for each in documents]
    await accounts.execute_item_batch(batch, sent.account_id)
