"""Defines the function app that `bench.traffic` measures: idempotent consumers, and plain functions with the same work.

A deposit reads and writes its account's balance. A checked deposit waits between the two, as if it called a service.
A slow deposit waits, and then creates a document of its own. Every write records the time, from which the
benchmark learns when the last healthy message was applied.
"""

import asyncio
import json
import time
from collections.abc import Mapping
from contextlib import AsyncExitStack, suppress
from os import environ
from typing import Any, NotRequired, TypedDict

import azure.functions as func
from azure.core import MatchConditions
from azure.cosmos.aio import ContainerProxy
from azure.cosmos.exceptions import (
    CosmosAccessConditionFailedError,
    CosmosResourceExistsError,
    CosmosResourceNotFoundError,
)

from shared.app import IdempotentApp
from shared.idempotency import Holding, TransientFailure, UnitOfWork
from shared.stores.cosmos_account import Account, open_client

DATABASE, CONTAINER = "bench", "accounts"
SLOW_SECONDS = 1.0
CHECK_SECONDS = 0.04
SHORT_HOLDING = Holding(seconds=5, tries=1)
"""Gets the hub's first failing event rejected within seconds. A full wait for a later one would still be visible."""

app = IdempotentApp(database=DATABASE)
accounts = app.container(CONTAINER, partition_key="/account")


class Deposit(TypedDict):
    id: str
    account: str
    run: str
    kind: NotRequired[str]
    """Either "bug", "transient", "checked" or "slow". An ordinary deposit has no kind."""


async def credited(balance: Mapping[str, Any] | None, message: Deposit) -> dict[str, Any]:
    """Return the balance with one more deposit. A failing message raises until the benchmark repairs its account."""
    if message.get("kind") == "checked":
        await asyncio.sleep(CHECK_SECONDS)
    balance = balance or {"id": "balance", "account": message["account"], "run": message["run"], "deposits": 0}
    if not balance.get("repaired"):
        if message.get("kind") == "bug":
            raise KeyError("currency")
        if message.get("kind") == "transient":
            raise TransientFailure("The account is not open yet.")
    return {**balance, "deposits": balance["deposits"] + 1, "at": time.time()}


async def slow_receipt(message: Deposit) -> dict[str, Any]:
    await asyncio.sleep(SLOW_SECONDS)
    return await credited(None, message) | {"id": message["id"]}


@app.on_queue("queue-10", function_name="queue_10", container=accounts, partition="account")
@app.on_queue("queue-100", function_name="queue_100", container=accounts, partition="account")
@app.on_subscription("topic", "all", function_name="subscription", container=accounts, partition="account")
@app.on_event_hub("hub", function_name="hub", container=accounts, partition="account", holding=SHORT_HOLDING)
async def deposit(message: Deposit, work: UnitOfWork) -> None:
    if message.get("kind") == "slow":
        work.create(await slow_receipt(message))
    else:
        work.upsert(await credited(await work.get("balance"), message))


_open_clients = AsyncExitStack()
_opened: list[ContainerProxy] = []


async def plain_deposit(message: Deposit) -> None:
    """Do the work of `deposit` without a marker. After a conflict, read the balance again at once."""
    if not _opened:
        account = Account.from_connection_string(environ["CosmosConnection"])
        client = await _open_clients.enter_async_context(open_client(account))
        _opened.append(client.get_database_client(DATABASE).get_container_client(CONTAINER))
    container = _opened[0]
    if message.get("kind") == "slow":
        await container.create_item(await slow_receipt(message))
        return
    while True:
        with suppress(CosmosResourceExistsError, CosmosAccessConditionFailedError):
            try:
                balance = await container.read_item("balance", message["account"])
            except CosmosResourceNotFoundError:
                await container.create_item(await credited(None, message))
            else:
                unchanged: dict[str, Any] = {"etag": balance["_etag"], "match_condition": MatchConditions.IfNotModified}
                await container.replace_item("balance", await credited(balance, message), **unchanged)
            return


@app.service_bus_queue_trigger("message", "ServiceBusConnection", "plain-queue", auto_complete_messages=True)
async def plain_queue(message: func.ServiceBusMessage) -> None:
    await plain_deposit(json.loads(message.get_body()))


@app.service_bus_topic_trigger("message", "ServiceBusConnection", "plain-topic", "all", auto_complete_messages=True)
async def plain_subscription(message: func.ServiceBusMessage) -> None:
    await plain_deposit(json.loads(message.get_body()))
