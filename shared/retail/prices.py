"""Reads price changes from an event hub and stores, for each article, the price with the highest revision number."""

from typing import Annotated, Self

from pydantic import Field

from ..app import IdempotentBlueprint
from ..idempotency import Delivery, IdentityMismatch, State
from .entities import prices
from .messages import Exact, Id, Message, Moment
from .stock import sku_of

blueprint = IdempotentBlueprint()


class PriceChanged(Message):
    """An article has a new price."""

    sku: Id
    """The SKU is also the event's partition key."""
    price: Annotated[Exact, Field(gt=0, max_digits=15, decimal_places=4)]
    currency: Annotated[str, Field(pattern=r"\A[A-Z]{3}\Z")]
    """An ISO 4217 currency code."""
    revision: Annotated[int, Field(gt=0, lt=2**53)]
    """The version number of this article's price. The one system that sets prices increments it with each change.

    Timestamps cannot order the changes, because they can be equal and clocks differ.
    """
    changed_at: Moment

    @classmethod
    def from_delivery(cls, delivery: Delivery) -> Self:
        """Parse the body. Raises `Malformed`, or `IdentityMismatch` if its SKU differs from the partition key."""
        changed = cls.read(delivery.body)
        if changed.sku != sku_of(delivery):
            raise IdentityMismatch("The body's sku does not match the partition key.")
        return changed


@blueprint.on_event_hub(
    "price-changes",
    name="price_changed",
    function_name="price_changed",
    latest_state=True,
    container=prices,
    partition=sku_of,
    parse=PriceChanged.from_delivery,
)
def price_now(changed: PriceChanged) -> State:
    """Build the complete price document. It replaces the stored one if its revision is higher."""
    document = {
        "id": "price",
        "type": "price",
        "sku": changed.sku,
        "price": format(changed.price, "f"),
        "currency": changed.currency,
        "changedAt": changed.changed_at.isoformat(),
    }
    return State(document, changed.revision)
