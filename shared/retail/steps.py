"""What happens to an order after it was placed: it is picked, packed and shipped, each once and in this order."""

from typing import Any, Literal, Self

from ..app import IdempotentBlueprint
from ..idempotency import Delivery, IdentityMismatch, NoStableKey, Refused, TransientFailure, UnitOfWork
from .entities import orders
from .messages import ID, Id, Message, Moment

STEPS = ("picked", "packed", "shipped")
"""In the order of their happening."""

blueprint = IdempotentBlueprint()


class AdvanceOrder(Message):
    """The warehouse has done a step of an order."""

    order_id: Id
    """Which order; also the session, in which the broker keeps its steps in order."""
    step: Literal["picked", "packed", "shipped"]
    """What was done."""
    at: Moment
    """When, with its zone."""

    @classmethod
    def from_delivery(cls, delivery: Delivery) -> Self:
        """Read a delivery. Raises `Malformed`, or `IdentityMismatch` when body and session name two orders, or body and
        message id two steps."""
        advance = cls.read(delivery.body)
        if advance.order_id != order_in_session(delivery):
            raise IdentityMismatch("The body's orderId does not match the session id.")
        if delivery.message_id != f"{advance.order_id}/{advance.step}":
            raise IdentityMismatch("The message id is not '<order id>/<step>' of the body.")
        return advance


def order_in_session(delivery: Delivery) -> str:
    """The order that a message is about: its session.

    The producer sends it with every copy, for without it the broker takes no message. Raises `NoStableKey` without a
    session, `IdentityMismatch` for one that cannot be an order's id.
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
    """Write down the step in the order's document; a step that is not the next is refused."""
    order = await work.get(advance.order_id)
    if order is None:
        raise TransientFailure("The order has not been placed yet.")
    done = order.get("steps", [])
    if advance.step not in STEPS[len(done) : len(done) + 1]:
        raise Refused(f"Step {advance.step} does not follow {done[-1]['step'] if done else 'placed'}.")
    work.replace(order | {"steps": [*done, {"step": advance.step, "at": advance.at.isoformat()}]})
    return {"orderId": advance.order_id, "step": advance.step}
