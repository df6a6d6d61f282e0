"""Consumes the messages of MassTransit and NServiceBus, which keep a message's id outside its Service Bus message id.

MassTransit wraps a message in an envelope that holds the id. The envelope's `sentTime`, `host` and `headers` change on
a resend, so the fingerprint leaves them out. NServiceBus puts the id in an application property, and each copy gets a
new Service Bus message id.
"""

from typing import Any

from idempotent_consumers import ApplicationProperty, BodyField, Include, UnitOfWork
from idempotent_consumers.app import IdempotentApp

app = IdempotentApp(database="shop", strict=True)
customers = app.container("customers", partition_key="/customerId")


@app.on_queue(
    "masstransit",
    container=customers,
    partition="message.customerId",
    identity=BodyField("messageId"),
    fingerprint=Include("messageType", "message"),
)
async def masstransit(envelope: dict[str, Any], work: UnitOfWork) -> None:
    await add_to_total(work, envelope["message"]["cents"])


@app.on_queue(
    "nservicebus", container=customers, partition="CustomerId", identity=ApplicationProperty("NServiceBus.MessageId")
)
async def nservicebus(order: dict[str, Any], work: UnitOfWork) -> None:
    await add_to_total(work, order["Cents"])


async def add_to_total(work: UnitOfWork, cents: int) -> None:
    total = await work.get("total") or {"id": "total", "cents": 0}
    work.upsert(total | {"cents": total["cents"] + cents})
