"""Tracks an order through the warehouse: it is picked, packed and shipped, once each and in that sequence.

The queue has one Service Bus session for each order, which keeps the order's messages in sequence.
"""

from typing import Any, Literal, Self

from ..app import IdempotentBlueprint
from ..idempotency import Delivery, IdentityMismatch, NoStableKey, Refused, TransientFailure, UnitOfWork
from .entities import orders
from .messages import ID, Id, Message, Moment

STEPS = ("picked", "packed", "shipped")

blueprint = IdempotentBlueprint()


class AdvanceOrder(Message):
    """A message reporting that the warehouse has completed one step of an order."""

    order_id: Id
    """The order id is also the session id."""
    step: Literal["picked", "packed", "shipped"]
    at: Moment

    @classmethod
    def from_delivery(cls, delivery: Delivery) -> Self:
        """Parse the message body. Raises `Malformed` if it is invalid.

        Raises `IdentityMismatch` if the body does not match the session id or the message id.
        """
        advance = cls.read(delivery.body)
        if advance.order_id != order_in_session(delivery):
            raise IdentityMismatch("The body's orderId does not match the session id.")
        if delivery.message_id != f"{advance.order_id}/{advance.step}":
            raise IdentityMismatch("The message id is not '<order id>/<step>' of the body.")
        return advance


def order_in_session(delivery: Delivery) -> str:
    """Return the order id, which producers send as the session id.

    A session-enabled queue requires a session id, so every copy of a message should have one. Raises `NoStableKey` if
    it is missing, and `IdentityMismatch` if it is not a valid order id.
    """
    if not delivery.session_id:
        raise NoStableKey("The message has no session id. Set it to the order id.")
    if not ID.match(delivery.session_id):
        raise IdentityMismatch("The session is not a usable order id.")
    return delivery.session_id


@blueprint.on_queue(
    "order-steps",
    name="advance_order",
    sessions=True,
    container=orders,
    partition=order_in_session,
    parse=AdvanceOrder.from_delivery,
)
async def advance_order(advance: AdvanceOrder, work: UnitOfWork) -> dict[str, Any]:
    """Append the step to the order document. A step that is out of sequence is rejected."""
    order = await work.get(advance.order_id)
    if order is None:
        raise TransientFailure("The order has not been placed yet.")
    done = order.get("steps", [])
    if advance.step not in STEPS[len(done) : len(done) + 1]:
        raise Refused(f"Step {advance.step} does not follow {done[-1]['step'] if done else 'placed'}.")
    work.replace(order | {"steps": [*done, {"step": advance.step, "at": advance.at.isoformat()}]})
    return {"orderId": advance.order_id, "step": advance.step}
