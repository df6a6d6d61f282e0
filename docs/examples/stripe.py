"""Credits each paid Stripe invoice to its customer's wallet.

Put the endpoint's signing secret in the app setting `StripeSecret`.

Stripe can report one payment in two events with different ids, so the identity is the event's type and the invoice's
id. Do not use that identity for a type that can occur several times for one object, such as `invoice.payment_failed`,
`charge.refunded` and every `*.updated`, because every such event after the first would be skipped or rejected. For
these types, pass `identity=BodyField("id")` and `fingerprint=Ignore("pending_webhooks")`, a field that can differ
between copies.
"""

from datetime import timedelta
from decimal import Decimal
from typing import Any

import azure.functions as func
from idempotent_consumers import BodyField, Include, Refused, UnitOfWork
from idempotent_consumers.app import IdempotentApp, StripeSignature

app = IdempotentApp(database="stripe")
wallets = app.container("wallets", partition_key="/walletId")


@app.on_webhook(
    "webhooks/stripe",
    subject_from=BodyField("type"),
    subject="invoice.paid",
    ignore=["*"],
    container=wallets,
    partition="data.object.customer",
    identity=(BodyField("type"), BodyField("data.object.id")),
    fingerprint=Include("data.object.amount_paid"),
    retention=timedelta(days=35),  # Stripe can resend an event for 30 days.
    verify=StripeSignature(app.setting("StripeSecret")),
    auth_level=func.AuthLevel.ANONYMOUS,
)
async def stripe_payment(event: dict[str, Any], work: UnitOfWork) -> None:
    if not event["livemode"]:  # A live Connect endpoint also receives test events.
        raise Refused("A test payment tops up no wallet.")

    invoice = event["data"]["object"]
    if invoice["currency"] != "usd":
        raise Refused("Wallets hold only US dollars.")

    # Stripe counts in the currency's smallest unit: cents for dollars, but whole yen.
    paid = Decimal(invoice["amount_paid"]) / 100
    balance = await work.get("balance") or {"id": "balance", "amount": "0"}
    work.upsert(balance | {"amount": Decimal(str(balance["amount"])) + paid})
