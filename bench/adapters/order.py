"""Parses an order and builds one document from it. Every implementation in the benchmark does this work."""

from typing import Any

from shared.idempotency import Delivery
from shared.retail.orders import PlaceOrder

from ..messages import order_document

CACHE_SIZE = 10_000
"""The maximum number of entries in the in-process caches of idemkit and Powertools, chosen to match this library's."""


def document_of(delivery: Delivery) -> dict[str, Any]:
    """Parse the order and return its document, including the partition key."""
    order = PlaceOrder.from_delivery(delivery)
    return order_document(order) | {"orderId": order.order_id}
