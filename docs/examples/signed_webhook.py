"""Credits a bank's transfers to wallets, with a signature check and a handshake of your own.

This bank signs the body with HMAC-SHA256. Put its secret in the app setting `BankSecret`. The bank begins with a
handshake, in which it expects its header `X-Challenge` back. `handshake=` runs before the signature is checked. If it
returns a response, the sender gets that response, and no handler runs.

The signature includes no time, so a request is still valid when its marker has expired. The handler therefore creates
a document for each transfer. A copy that arrives so late is parked as `AlreadyExists`, and is not credited again.
"""

import hmac
from decimal import Decimal

import azure.functions as func
from idempotent_consumers import BodyField, UnitOfWork
from idempotent_consumers.app import IdempotentApp
from pydantic import BaseModel, Field

app = IdempotentApp(database="bank")
wallets = app.container("wallets", partition_key="/walletId")
bank_secret = app.setting("BankSecret")


class Transfer(BaseModel):
    amount: Decimal = Field(gt=0, max_digits=12, decimal_places=2)


def is_signed_by_bank(request: func.HttpRequest) -> bool:
    expected = hmac.digest(bank_secret.value.encode(), request.get_body(), "sha256").hex()
    given = request.headers.get("X-Signature", "")
    return hmac.compare_digest(expected.encode(), given.encode())


def echo_challenge(request: func.HttpRequest) -> func.HttpResponse | None:
    challenge = request.headers.get("X-Challenge")
    return func.HttpResponse(challenge, mimetype="text/plain") if challenge else None


@app.on_webhook(
    "webhooks/bank",
    container=wallets,
    partition=BodyField("wallet"),
    identity=BodyField("transferId"),
    verify=is_signed_by_bank,
    handshake=echo_challenge,
    auth_level=func.AuthLevel.ANONYMOUS,
)
async def bank_transfer(transfer: Transfer, work: UnitOfWork) -> None:
    work.create({"id": f"transfer-{work.origin.key.digest}"})

    balance = await work.get("balance") or {"id": "balance", "amount": "0"}
    work.upsert(balance | {"amount": Decimal(str(balance["amount"])) + transfer.amount})
