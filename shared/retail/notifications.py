"""Notifications: what a customer is to be told becomes a document beside the order."""

from typing import Any

from ..app import IdempotentBlueprint
from ..idempotency import UnitOfWork
from .entities import order_events, orders
from .events import OrderPlaced, order_of

blueprint = IdempotentBlueprint()


@blueprint.on_subscription(
    order_events,
    "notifications",
    name="notify_customer",
    container=orders,
    partition=order_of,
    parse=OrderPlaced.from_delivery,
)
async def notify_customer(placed: OrderPlaced, work: UnitOfWork) -> dict[str, Any]:
    """Write down what the customer is told about a placed order."""
    notification = f"{placed.order_id}-notification-placed"
    work.create(
        {
            "id": notification,
            "type": "notification",
            "orderId": placed.order_id,
            "customerId": placed.customer_id,
            "text": f"Thank you for order {placed.order_id} over {placed.total:f} {placed.currency}.",
        }
    )
    return {"notificationId": notification}
