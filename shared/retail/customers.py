"""Registers customers from a queue or an HTTP PUT. The customer document also serves as the deduplication marker."""

from typing import Annotated, Any, Self

from pydantic import Field

from ..app import IdempotentBlueprint
from ..idempotency import Delivery, IdentityMismatch, NoStableKey, UnitOfWork
from .entities import customer_events, customers
from .events import customer_registered, publish
from .messages import ID, Id, Message, Moment

blueprint = IdempotentBlueprint()


class Customer(Message):
    """A customer's details, without the customer id."""

    name: Annotated[str, Field(min_length=1, max_length=200)]
    email: Annotated[str, Field(max_length=254, pattern=r"\A[^@\s]+@[^@\s]+\.[^@\s]+\Z")]
    """Only the format is checked, not whether the address exists. SMTP allows at most 254 characters."""
    registered_at: Moment


class RegisterCustomer(Customer):
    """The message that a customer has signed up."""

    customer_id: Id
    """The customer id is also the document id and the partition key."""

    @classmethod
    def from_delivery(cls, delivery: Delivery) -> Self:
        """Parse the body. Raises `Malformed`, or `IdentityMismatch` if its customer id differs from the message id."""
        customer = cls.read(delivery.body)
        if customer.customer_id != customer_id_of(delivery):
            raise IdentityMismatch("The body's customerId does not match the message id.")
        return customer


def customer_id_of(delivery: Delivery) -> str:
    """Return the customer id, which producers send as the message id.

    Raises `NoStableKey` if the message has no id, and `IdentityMismatch` if it is not a valid customer id.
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
    """Create the customer document and publish `CustomerRegistered`."""
    work.create(customer_document(customer.customer_id, customer))
    publish(work, customer_registered(customer.customer_id, customer.registered_at))
    return {"customerId": customer.customer_id}


def customer_document(customer_id: str, customer: Customer) -> dict[str, Any]:
    return {
        "id": customer_id,
        "type": "customer",
        "customerId": customer_id,
        "name": customer.name,
        "email": customer.email,
        "registeredAt": customer.registered_at.isoformat(),
    }


def read_customer(customer_id: str, body: bytes) -> dict[str, Any]:
    """Build the customer document from the body of a PUT request. Raises `Malformed` if the body is invalid."""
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
