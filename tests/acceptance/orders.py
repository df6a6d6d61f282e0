"""Helpers to place orders, and to count the documents written for an order and for the events that it publishes."""

from tests.support.examples import place_order_body

from .desk import Desk

PROCESSED_ONCE = {"order": 1, "order-line": 2, "outbox": 2, "notification": 1, "payment": 1, "marker": 3}
"""The number of documents of each type after a two-line order has been processed once.

The order, notification and payment consumers each write a marker, and two of them publish an event.
"""
SUBSCRIBER_DOCUMENTS = {"notification": 1, "payment": 1, "outbox": 1, "marker": 2}
"""The number of documents of each type that the two subscribers write for one `OrderPlaced` event."""


async def place(desk: Desk, *order_ids: str) -> None:
    for id in order_ids:
        await desk.send("orders", place_order_body(id), f"{id}/placed")


async def document_counts(desk: Desk, order_id: str) -> dict[str, int]:
    """Count the documents of each type in an order's partition."""
    return {kind: len(found) for kind, found in (await desk.documents("orders", order_id)).items()}


async def is_written(desk: Desk, order_id: str) -> bool:
    """Return whether the order document is committed, whether or not the subscribers have run."""
    return "order" in await document_counts(desk, order_id)
