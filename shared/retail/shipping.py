"""Shipping: a carrier tells what happens to the parcels of an order."""

from typing import Any, Self

from ..app import IdempotentBlueprint
from ..idempotency import Delivery, IdentityMismatch, NoStableKey, UnitOfWork
from .entities import orders
from .messages import ID, Id, Message, Moment

blueprint = IdempotentBlueprint()


class ParcelShipped(Message):
    """A parcel is on its way. The event's id is `<order id>/<parcel id>`."""

    order_id: Id
    """The order that is in it."""
    parcel_id: Id
    """The carrier's number."""
    shipped_at: Moment
    """When, with its zone."""

    @classmethod
    def from_delivery(cls, delivery: Delivery) -> Self:
        """Read a delivery. Raises `Malformed`, or `IdentityMismatch` when event id and body name two parcels."""
        shipped = cls.read(delivery.body)
        if delivery.message_id != f"{shipped.order_id}/{shipped.parcel_id}":
            raise IdentityMismatch("The body's orderId and parcelId do not match the event's id.")
        return shipped


def shipped_order(delivery: Delivery) -> str:
    """The order that an event is about, from its id, so that every copy meets its marker.

    Raises `NoStableKey` for an event without one, `IdentityMismatch` for an id that names no order.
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
    """Write down the parcel beside its order."""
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
