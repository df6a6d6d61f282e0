"""Orders: a placed order becomes one document for the order and one for each line, all in the order's partition."""

from decimal import Decimal
from typing import Annotated, Any, Self

from pydantic import Field

from ..app import IdempotentBlueprint, created
from ..idempotency import DeduplicationKey, Delivery, IdentityMismatch, NoStableKey, UnitOfWork
from .entities import order_events, orders
from .events import order_placed
from .messages import ID, Exact, Id, Items, Message, Moment

_OPERATION = "/placed"
"""What follows the order id in the message id: an order has one message for each thing that happens to it."""
_FROM_A_REQUEST = "web-"
"""What numbers of orders begin with that the shop itself has made up."""
_MOST_LINES = 90
"""With the order, the marker and what is published well under the 100 operations of a Cosmos DB batch."""
_LARGEST_QUANTITY = 1_000_000
"""With prices of 15 digits and 90 lines, totals stay below the 28 digits in which `Decimal` is exact."""
_LARGEST_REQUEST = 64 * 1024
"""Bytes. An order of 90 lines has about 6,000."""

blueprint = IdempotentBlueprint()


class OrderLine(Message):
    """One article of an order."""

    sku: Annotated[str, Field(min_length=1, max_length=64)]
    """The article's number."""
    quantity: Annotated[int, Field(gt=0, le=_LARGEST_QUANTITY)]
    """How many."""
    unit_price: Annotated[Exact, Field(gt=0, max_digits=15, decimal_places=4)]
    """The price of one, in the order's currency."""

    @property
    def total(self) -> Decimal:
        return self.unit_price * self.quantity


class OrderForm(Message):
    """What a customer says of an order; the shop adds its number and the time."""

    customer_id: Id
    """Who orders."""
    currency: Annotated[str, Field(pattern=r"\A[A-Z]{3}\Z")]
    """ISO 4217 code of all amounts."""
    lines: Annotated[Items[OrderLine], Field(min_length=1, max_length=_MOST_LINES)]
    """What is ordered."""


class PlaceOrder(OrderForm):
    """A customer placed an order."""

    order_id: Id
    """The order; also the partition of everything that belongs to it."""
    placed_at: Moment
    """When, with its zone."""

    @classmethod
    def from_delivery(cls, delivery: Delivery) -> Self:
        """Read a delivery. Raises `Malformed`, or `IdentityMismatch` when message id and body name two orders."""
        order = cls.read(delivery.body)
        if order.order_id != order_id_of(delivery):
            raise IdentityMismatch("The body's orderId does not match the message id.")
        return order

    @property
    def total(self) -> Decimal:
        return sum((line.total for line in self.lines), Decimal())


class OrderOverview(Message):
    """An order as its customer sees it."""

    order_id: Id
    """Its number."""
    customer_id: Id
    """Whose."""
    currency: str
    """ISO 4217 code of the total."""
    lines: int
    """How many articles it has."""
    total: str
    """What is to be paid."""
    placed_at: Moment
    """When it was placed."""


def order_id_of(delivery: Delivery) -> str:
    """The order a message is about: `1001` for message id `1001/placed`.

    It is taken from the message id alone, so that every copy of a message meets its marker whatever the body says.
    Raises `NoStableKey` without a message id, `IdentityMismatch` for one that names something else.
    """
    if not delivery.message_id:
        raise NoStableKey("The message has no message id.")
    order_id, operation, rest = delivery.message_id.partition(_OPERATION)
    if not operation or rest or not ID.match(order_id):
        raise IdentityMismatch("The message id is not '<order id>/placed' with a usable order id.")
    return order_id


def new_order_id(delivery: Delivery) -> str:
    """The order that a request makes: the same whenever the request comes again, and so is the order's partition.

    Raises `NoStableKey` for a request without a key.
    """
    return _FROM_A_REQUEST + DeduplicationKey.of("order", delivery.source, delivery.message_id).digest


@blueprint.on_http(
    "orders",
    name="accept_order",
    container=orders,
    partition=new_order_id,
    entity_id=new_order_id,
    parse=lambda delivery: OrderForm.read(delivery.body),
    publishes=[order_events],
    status=201,
    respond=created("orders/{orderId}"),
    max_body_bytes=_LARGEST_REQUEST,
)
async def accept_order(form: OrderForm, work: UnitOfWork) -> dict[str, Any]:
    """Place the order that a form asks for."""
    origin = work.origin
    return await place_order(
        PlaceOrder.model_construct(
            order_id=new_order_id(origin.delivery),
            customer_id=form.customer_id,
            currency=form.currency,
            lines=form.lines,
            placed_at=origin.at,
        ),
        work,
    )


@blueprint.on_queue(
    "orders",
    name="place_order",
    container=orders,
    partition=order_id_of,
    parse=PlaceOrder.from_delivery,
    publishes=[order_events],
)
async def place_order(order: PlaceOrder, work: UnitOfWork) -> dict[str, Any]:
    """Write down the order and its lines, and let others know."""
    work.create(_order_document(order))
    for number, line in enumerate(order.lines, 1):
        work.create(_line_document(order, number, line))
    work.publish(order_placed(order.order_id, order.customer_id, order.currency, order.total, order.placed_at))
    return {"orderId": order.order_id, "total": _amount(order.total)}


def _order_document(order: PlaceOrder) -> dict[str, Any]:
    return {
        "id": order.order_id,
        "type": "order",
        "orderId": order.order_id,
        "customerId": order.customer_id,
        "currency": order.currency,
        "lines": len(order.lines),
        "total": _amount(order.total),
        "placedAt": order.placed_at.isoformat(),
    }


def _line_document(order: PlaceOrder, number: int, line: OrderLine) -> dict[str, Any]:
    return {
        "id": f"{order.order_id}-line-{number}",
        "type": "order-line",
        "orderId": order.order_id,
        "sku": line.sku,
        "quantity": line.quantity,
        "unitPrice": _amount(line.unit_price),
        "total": _amount(line.total),
    }


def _amount(value: Decimal) -> str:
    """Money is stored as text: JSON numbers become floats in most readers."""
    return format(value, "f")


blueprint.resource("orders/{id}", name="order", container=orders, model=OrderOverview, is_name=ID.match)
