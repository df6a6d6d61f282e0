"""Subscribes to placed orders, charges each order once, and stores the receipt in the order's partition."""

import re
from datetime import timedelta
from typing import Any, Protocol

from ..app import IdempotentBlueprint
from ..idempotency import Claims, Done, Effect, Json, Origin, UnitOfWork
from .entities import order_events, orders
from .events import OrderPlaced, order_of, payment_declined, payment_taken
from .payment_client import HttpPayments
from .payment_client import Receipt as Receipt

CHARGE = "charge"
"""The name of the effect (the external call). It is part of the idempotency key that is sent to the provider."""
_CLAIMS = Claims(lease=timedelta(seconds=10), skew=timedelta(seconds=5))
"""Settings for the lease that stops two workers from charging for the same message at the same time.

After a crash, Service Bus redelivers the message when its one-minute lock ends. The lease is short so that it has
expired by then. `skew` allows for differences between the workers' clocks, which are far below five seconds.
"""


def is_base_url(text: str) -> bool:
    """The client appends paths to this URL, and credentials do not belong in it."""
    return re.fullmatch(r"https?://[^\s/@?#]+(/[^\s@?#]*)?", text, re.IGNORECASE) is not None


blueprint = IdempotentBlueprint()
provider_url = blueprint.setting(
    "PaymentsUrl", check=is_base_url, expected="a URL like https://payments.example.com/v1, without user and query"
)
provider = blueprint.dependency(lambda: HttpPayments(lambda: provider_url.value), close=HttpPayments.close)


class PaymentProvider(Protocol):
    """The interface to a payment service. It charges once for each idempotency key, however often it is called."""

    async def charge(self, placed: OrderPlaced, key: str, cause: Origin) -> Receipt:
        """Charge the customer for an order. `cause` is the message that is being processed.

        Raises a `Rejection` if the charge can never succeed. Raises `TransientFailure` if it may have succeeded, or may
        succeed on a retry.
        """
        ...

    async def find(self, key: str) -> Receipt | None:
        """Return the receipt for an idempotency key, or None if the provider knows no charge with that key.

        Raises `CannotSay` if the provider offers no look-up, and `TransientFailure` if the look-up failed.
        """
        ...


class Till:
    """Charges customers through a provider."""

    def __init__(self, provider: PaymentProvider) -> None:
        self._provider = provider

    async def charge_payment(self, placed: OrderPlaced, work: UnitOfWork) -> dict[str, Any]:
        """Charge for an order, store the receipt and publish the result. A declined charge is not an error."""

        async def charge(key: str) -> Json:
            return (await self._provider.charge(placed, key, work.origin)).to_json()

        request = {"orderId": placed.order_id, "amount": placed.total, "currency": placed.currency}
        receipt = Receipt.from_json(await work.effect(CHARGE, charge, request=request))
        work.create(_payment_document(placed, receipt))
        result_event = payment_taken if receipt.is_taken else payment_declined
        work.publish(result_event(placed.order_id, receipt.charge_id))
        return {"orderId": placed.order_id, "chargeId": receipt.charge_id}

    async def look_up(self, key: str) -> Done | None:
        """Return the result of a charge, or None if it was not made.

        The library calls this when a charge was started but no result was recorded, for example after a crash.
        """
        receipt = await self._provider.find(key)
        return Done(receipt.to_json()) if receipt else None


async def find_charge(key: str) -> Done | None:
    """Ask the provider about a charge whose result is unknown."""
    return await Till(provider.value).look_up(key)


@blueprint.on_subscription(
    order_events,
    "payments",
    name="charge_payment",
    subject="OrderPlaced",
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
