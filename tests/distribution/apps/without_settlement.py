import json
import os
from contextlib import AsyncExitStack
from typing import Any

import azure.functions as func
from idempotent_consumers import Delivery, IdempotentConsumer, InboxMarker, Malformed, RetentionWindow, UnitOfWork
from idempotent_consumers.stores.cosmos import CosmosStore
from idempotent_consumers.stores.cosmos_account import Account, open_client, open_container
from idempotent_consumers.stores.late import LateStore
from idempotent_consumers.transports import service_bus

app = func.FunctionApp()
opened = AsyncExitStack()


async def open_orders() -> CosmosStore:
    client = await opened.enter_async_context(
        open_client(Account.from_connection_string(os.environ["CosmosConnection"]))
    )
    container = await open_container(client, "retail", "orders", partition_key_path="/orderId")
    return CosmosStore(container=container, partition_property="orderId")


def read(delivery: Delivery) -> dict[str, Any]:
    try:
        return dict(json.loads(delivery.body))
    except (TypeError, ValueError, RecursionError) as error:  # RecursionError: the JSON is nested too deeply
        raise Malformed("The body is not a JSON object.") from error


async def keep(order: dict[str, Any], work: UnitOfWork) -> None:
    # A fixed document id is enough, because each order has its own partition.
    work.create({"id": "order", "order": order})


ORDERS = service_bus.QueueConsumer(
    "orders",
    IdempotentConsumer(
        name="keep_order",
        parse=read,
        partition=lambda delivery: str(delivery.message_id).partition("/")[0],
        handler=keep,
        store=LateStore(open_orders, "orderId"),
        placement=InboxMarker(RetentionWindow(28 * 86_400)),
    ),
)


@app.service_bus_queue_trigger(
    arg_name="message", queue_name=ORDERS.queue, connection="ServiceBusConnection", data_type=func.DataType.BINARY
)
async def keep_order(message: func.ServiceBusMessage) -> None:
    await service_bus.consume(ORDERS, message)
