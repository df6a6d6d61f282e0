"""Customers: a registration becomes the customer's document, which is also the marker of the message."""

from typing import Annotated, Any, Self

from pydantic import Field

from ..app import IdempotentBlueprint
from ..idempotency import Delivery, IdentityMismatch, NoStableKey, UnitOfWork
from .entities import customer_events, customers
from .events import customer_registered
from .messages import ID, Id, Message, Moment

blueprint = IdempotentBlueprint()


class Customer(Message):
    """All that is known of a customer beside the number."""

    name: Annotated[str, Field(min_length=1, max_length=200)]
    """As the customer wrote it."""
    email: Annotated[str, Field(max_length=254, pattern=r"\A[^@\s]+@[^@\s]+\.[^@\s]+\Z")]
    """Looks like an address; only a mail that arrives proves one. The longest that SMTP can carry is 254."""
    registered_at: Moment
    """When the customer signed up, with its zone."""


class RegisterCustomer(Customer):
    """A customer signed up."""

    customer_id: Id
    """The customer; also the document's id and its partition."""

    @classmethod
    def from_delivery(cls, delivery: Delivery) -> Self:
        """Read a delivery. Raises `Malformed`, or `IdentityMismatch` when message id and body name two customers."""
        customer = cls.read(delivery.body)
        if customer.customer_id != customer_id_of(delivery):
            raise IdentityMismatch("The body's customerId does not match the message id.")
        return customer


def customer_id_of(delivery: Delivery) -> str:
    """The customer a message is about: its message id.

    Raises `NoStableKey` without a message id, `IdentityMismatch` for one that cannot be a customer's.
    """
    if not delivery.message_id:
        raise NoStableKey("The message has no message id.")
    if not ID.match(delivery.message_id):
        raise IdentityMismatch("The message id is not a usable customer id.")
    return delivery.message_id


@blueprint.on_queue(
    "customers",
    name="register_customer",
    container=customers,
    partition=customer_id_of,
    entity_id=customer_id_of,
    parse=RegisterCustomer.from_delivery,
    publishes=[customer_events],
)
async def register_customer(customer: RegisterCustomer, work: UnitOfWork) -> dict[str, Any]:
    """Write down the customer, and let others know."""
    work.create(customer_document(customer.customer_id, customer))
    work.publish(customer_registered(customer.customer_id, customer.registered_at))
    return {"customerId": customer.customer_id}


def customer_document(customer_id: str, customer: Customer) -> dict[str, Any]:
    """What is stored of a customer."""
    return {
        "id": customer_id,
        "type": "customer",
        "customerId": customer_id,
        "name": customer.name,
        "email": customer.email,
        "registeredAt": customer.registered_at.isoformat(),
    }


def read_customer(customer_id: str, body: bytes) -> dict[str, Any]:
    """The document that a client's text means. Raises `Malformed`."""
    return customer_document(customer_id, Customer.read(body))


blueprint.resource(
    "customers/{id}",
    name="customer",
    container=customers,
    model=Customer,
    read=read_customer,
    is_name=ID.match,
    created_by="register_customer",
)
