"""Consumes the messages of Wolverine, which repeats the Service Bus message id and puts the type's name in the subject.

When its sender recovers from an outage, Wolverine sends a message of its own to test the connection. That would be
dead-lettered as `Malformed` without `ignore=`.
"""

from typing import Any

from idempotent_consumers import UnitOfWork
from idempotent_consumers.app import IdempotentApp

app = IdempotentApp(database="shop")
customers = app.container("customers", partition_key="/customerId")


@app.on_queue(
    "wolverine", subject="Shop.OrderPlaced", ignore=["wolverine-ping"], container=customers, partition="customerId"
)
async def add_order(order: dict[str, Any], work: UnitOfWork) -> None:
    total = await work.get("total") or {"id": "total", "cents": 0}
    work.upsert(total | {"cents": total["cents"] + order["cents"]})
