"""Payments: a placed order is charged once, and its receipt becomes a document beside it."""

from datetime import timedelta
from typing import Any, Protocol

from ..app import IdempotentBlueprint
from ..app.connection_strings import is_url
from ..idempotency import Claims, Done, Effect, Json, Origin, UnitOfWork
from .entities import order_events, orders
from .events import OrderPlaced, order_of, payment_declined, payment_taken
from .payment_client import HttpPayments
from .payment_client import Receipt as Receipt

CHARGE = "charge"
"""The effect. Part of its idempotency key."""
_CLAIMS = Claims(lease=timedelta(seconds=10), skew=timedelta(seconds=5))
"""A crashed worker's message is redelivered within its one-minute lock, and the claim should have expired by then.
Synchronised clocks differ by far less than five seconds."""

blueprint = IdempotentBlueprint()
provider_url = blueprint.setting(
    "PaymentsUrl", check=is_url, expected="a URL like https://payments.example.com/v1, without user and query"
)
provider = blueprint.dependency(lambda: HttpPayments(lambda: provider_url.value), close=HttpPayments.close)


class PaymentProvider(Protocol):
    """Whoever takes customers' money. Charges once for a key, however often it is asked to."""

    async def charge(self, placed: OrderPlaced, key: str, cause: Origin) -> Receipt:
        """Charge the customer for an order. `cause`: the message at work.

        Raises a `Rejection` for a charge that can never be made, and `TransientFailure` for everything after which it
        may have been made or may be made later.
        """
        ...

    async def find(self, key: str) -> Receipt | None:
        """What became of a key; None when nothing was charged under it and nothing is under way.

        Raises `CannotSay` or `TransientFailure`.
        """
        ...


class Till:
    """Charges customers through a provider."""

    def __init__(self, provider: PaymentProvider) -> None:
        self._provider = provider

    async def charge_payment(self, placed: OrderPlaced, work: UnitOfWork) -> dict[str, Any]:
        """Charge for a placed order, write down the receipt, and let others know. To be declined is a result, too."""

        async def charge(key: str) -> Json:
            return (await self._provider.charge(placed, key, work.origin)).to_json()

        receipt = Receipt.from_json(await work.effect(CHARGE, charge))
        work.create(_payment_document(placed, receipt))
        tell = payment_taken if receipt.is_taken else payment_declined
        work.publish(tell(placed.order_id, receipt.charge_id))
        return {"orderId": placed.order_id, "chargeId": receipt.charge_id}

    async def look_up(self, key: str) -> Done | None:
        """What became of a charge, for whoever finds it begun. A `LookUp`."""
        receipt = await self._provider.find(key)
        return Done(receipt.to_json()) if receipt else None


async def find_charge(key: str) -> Done | None:
    """Ask the provider about an in-doubt charge."""
    return await Till(provider.value).look_up(key)


@blueprint.on_subscription(
    order_events,
    "payments",
    name="charge_payment",
    container=orders,
    partition=order_of,
    parse=OrderPlaced.from_delivery,
    publishes=[order_events],
    effects=[
        Effect(
            name=CHARGE,
            look_up=find_charge,
            keys_honoured_for=timedelta(days=1),
            result_shape={"chargeId": str, "isTaken": bool},
        )
    ],
    claims=_CLAIMS,
)
async def charge_payment(placed: OrderPlaced, work: UnitOfWork) -> dict[str, Any]:
    """Charge the customer for a placed order."""
    return await Till(provider.value).charge_payment(placed, work)


def _payment_document(placed: OrderPlaced, receipt: Receipt) -> dict[str, Any]:
    return {
        "id": f"{placed.order_id}-payment",
        "type": "payment",
        "orderId": placed.order_id,
        "customerId": placed.customer_id,
        "currency": placed.currency,
        "amount": f"{placed.total:f}",
        "status": "taken" if receipt.is_taken else "declined",
        "chargeId": receipt.charge_id,
    }
