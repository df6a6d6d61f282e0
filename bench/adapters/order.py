"""The work that every alternative does: parse an order and build one document from it."""

from typing import Any

from shared.idempotency import Delivery
from shared.retail.orders import PlaceOrder

from ..messages import order_document

CACHE_SIZE = 10_000
"""The size of each library's in-process cache, equal to that of this library."""


def document_of(delivery: Delivery) -> dict[str, Any]:
    """Parse the order and return its document, including the partition key."""
    order = PlaceOrder.from_delivery(delivery)
    return order_document(order) | {"orderId": order.order_id}
