"""Prices: an event says what an article costs from now on, and only the newest counts."""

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
    """Which article; also the event's partition key."""
    price: Annotated[Exact, Field(gt=0, max_digits=15, decimal_places=4)]
    """What one costs now."""
    currency: Annotated[str, Field(pattern=r"\A[A-Z]{3}\Z")]
    """ISO 4217 code of the price."""
    revision: Annotated[int, Field(gt=0, lt=2**53)]
    """Counts the article's prices, in the one place that sets them. Times may be equal, and clocks differ."""
    changed_at: Moment
    """When, with its zone."""

    @classmethod
    def from_delivery(cls, delivery: Delivery) -> Self:
        """Read a delivery. Raises `Malformed`, or `IdentityMismatch` when the body names another article."""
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
    """What the event says of its article: all of it, so that whatever was there before can go."""
    document = {
        "id": "price",
        "type": "price",
        "sku": changed.sku,
        "price": format(changed.price, "f"),
        "currency": changed.currency,
        "changedAt": changed.changed_at.isoformat(),
    }
    return State(document, changed.revision)
