"""Handles the webhook that a delivery company calls when it has shipped a parcel."""

from typing import Any, Self

from ..app import IdempotentBlueprint
from ..idempotency import Delivery, IdentityMismatch, NoStableKey, UnitOfWork
from .entities import orders
from .messages import ID, Id, Message, Moment

blueprint = IdempotentBlueprint()


class ParcelShipped(Message):
    """A parcel has been shipped. The event's id is `<order id>/<parcel id>`."""

    order_id: Id
    parcel_id: Id
    """The carrier's tracking number."""
    shipped_at: Moment

    @classmethod
    def from_delivery(cls, delivery: Delivery) -> Self:
        """Parse the body. Raises `Malformed`, or `IdentityMismatch` if the event id names another order or parcel."""
        shipped = cls.read(delivery.body)
        if delivery.message_id != f"{shipped.order_id}/{shipped.parcel_id}":
            raise IdentityMismatch("The body's orderId and parcelId do not match the event's id.")
        return shipped


def shipped_order(delivery: Delivery) -> str:
    """Return the order id, which selects the partition that holds the deduplication marker.

    It comes from the event id, not from the body, so that every copy of the event is checked against the same marker.
    Raises `NoStableKey` if the event has no id, and `IdentityMismatch` if the id does not start with a valid order id.
    """
    if not delivery.message_id:
        raise NoStableKey("The event lacks a source or an id.")
    order_id, slash, _ = delivery.message_id.partition("/")
    if not slash or not ID.match(order_id):
        raise IdentityMismatch("The event's id is not '<order id>/<parcel id>' with a usable order id.")
    return order_id


@blueprint.on_webhook(
    "webhooks/parcels",
    name="note_shipment",
    container=orders,
    partition=shipped_order,
    parse=ParcelShipped.from_delivery,
)
async def note_shipment(shipped: ParcelShipped, work: UnitOfWork) -> dict[str, Any]:
    """Store the parcel in its order's partition."""
    work.create(
        {
            "id": f"{shipped.order_id}-parcel-{shipped.parcel_id}",
            "type": "parcel",
            "orderId": shipped.order_id,
            "parcelId": shipped.parcel_id,
            "shippedAt": shipped.shipped_at.isoformat(),
        }
    )
    return {"parcelId": shipped.parcel_id}
