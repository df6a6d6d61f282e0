"""What the shop tells others: its events, as they are published and as its own consumers read them."""

from datetime import datetime
from decimal import Decimal
from typing import Annotated, Self

from pydantic import Field

from ..idempotency import Delivery, IdentityMismatch, NoStableKey, OutboxMessage
from .messages import ID, Exact, Id, Message, Moment

ORDER_EVENTS = "order-events"
"""The topic for what happens to orders."""
CUSTOMER_EVENTS = "customer-events"
"""The event hub for what happens to customers."""
_ORDER = "orderId"
"""The application property that names the order: told with the message, so that nobody must read the body to know in
which partition its marker is."""
_JSON = "application/json"


class OrderPlaced(Message):
    """An order is written down."""

    order_id: Id
    """Which."""
    customer_id: Id
    """Whose."""
    currency: Annotated[str, Field(pattern=r"\A[A-Z]{3}\Z")]
    """ISO 4217 code of the total."""
    total: Annotated[Exact, Field(gt=0)]
    """What is to be paid."""
    placed_at: Moment
    """When it was placed, with its zone."""

    @classmethod
    def from_delivery(cls, delivery: Delivery) -> Self:
        """Read a delivery. Raises `Malformed`, or `IdentityMismatch` when property and body name two orders."""
        placed = cls.read(delivery.body)
        if placed.order_id != order_of(delivery):
            raise IdentityMismatch("The body's orderId does not match the application property.")
        return placed


class PaymentTaken(Message):
    """An order is paid."""

    order_id: Id
    """Which."""
    charge_id: str
    """The payment provider's name for what it has charged."""


class PaymentDeclined(Message):
    """An order cannot be charged to its customer."""

    order_id: Id
    """Which."""
    charge_id: str
    """The payment provider's name for what it has declined."""


class CustomerRegistered(Message):
    """A customer is written down."""

    customer_id: Id
    """Which."""
    registered_at: Moment
    """When, with its zone."""


def order_of(delivery: Delivery) -> str:
    """The order that an event is about, from its application property: the outbox repeats it on every copy.

    Raises `NoStableKey` without it, `IdentityMismatch` for what cannot be an order's id.
    """
    order_id = delivery.properties.get(_ORDER)
    if not order_id:
        raise NoStableKey(f"The message has no application property {_ORDER}.")
    if not isinstance(order_id, str) or not ID.match(order_id):
        raise IdentityMismatch(f"The application property {_ORDER} is not a usable order id.")
    return order_id


def order_placed(order_id: str, customer_id: str, currency: str, total: Decimal, placed_at: datetime) -> OutboxMessage:
    """Tell that an order was placed."""
    event = OrderPlaced.model_construct(
        order_id=order_id, customer_id=customer_id, currency=currency, total=total, placed_at=placed_at
    )
    return _about_order(order_id, event)


def payment_taken(order_id: str, charge_id: str) -> OutboxMessage:
    """Tell that an order is paid."""
    return _about_order(order_id, PaymentTaken.model_construct(order_id=order_id, charge_id=charge_id))


def payment_declined(order_id: str, charge_id: str) -> OutboxMessage:
    """Tell that an order was not paid."""
    return _about_order(order_id, PaymentDeclined.model_construct(order_id=order_id, charge_id=charge_id))


def customer_registered(customer_id: str, registered_at: datetime) -> OutboxMessage:
    """Tell that a customer has registered. What is told of one customer keeps its order."""
    event = CustomerRegistered.model_construct(customer_id=customer_id, registered_at=registered_at)
    return OutboxMessage(
        destination=CUSTOMER_EVENTS,
        subject="CustomerRegistered",
        body=_written(event),
        content_type=_JSON,
        partition_key=customer_id,
    )


def _about_order(order_id: str, event: Message) -> OutboxMessage:
    """For the topic, whose subscriptions choose by the event's name."""
    return OutboxMessage(
        destination=ORDER_EVENTS,
        subject=type(event).__name__,
        body=_written(event),
        content_type=_JSON,
        properties={_ORDER: order_id},
    )


def _written(event: Message) -> bytes:
    """As JSON; amounts as text, for JSON numbers become floats in most readers."""
    return event.model_dump_json(by_alias=True).encode()
