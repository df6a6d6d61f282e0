"""Calls a payment provider with aiohttp, and sells each customer one membership.

Put the provider's address in the app setting `PaymentsUrl`. This provider honours the header `Idempotency-Key` for a
day, and can look a transfer up by that key. Check the statuses and that period against your own provider's manual.

The client makes each request once and follows no redirect, because only the library may repeat a call.
"""

import socket
from datetime import timedelta
from functools import partial
from typing import Any

import aiohttp
from idempotent_consumers import Done, Effect, NotPerformed, Refused, TransientFailure, UnitOfWork
from idempotent_consumers.app import IdempotentApp

app = IdempotentApp(database="club")
customers = app.container("customers", partition_key="/customerId")
payments_url = app.setting("PaymentsUrl")


class LoopOwnedSocket(socket.socket):
    def __del__(self) -> None:
        self.detach()  # The event loop has closed it.


def new_session(**options: Any) -> aiohttp.ClientSession:
    """Return a session in which a cancelled connect closes no other file. See "aiohttp and uvloop" in effects.md.

    Create each async Azure SDK client and credential on the running event loop, with a session from
    `new_session(trust_env=True, auto_decompress=False, cookie_jar=aiohttp.DummyCookieJar())`:

    * Most clients and credentials take the session as `session=`.
    * `CosmosClient` takes it as `transport=AioHttpTransport(session=...)`.
    * With Service Bus and Event Hubs, only the credential and the administration client need a session.
    """
    connector = aiohttp.TCPConnector(socket_factory=lambda address: LoopOwnedSocket(*address[:3]))
    return aiohttp.ClientSession(connector=connector, **options)


async def call_provider(method: str, path: str, **options: Any) -> tuple[int, dict[str, Any]]:
    url = payments_url.value + path
    try:
        async with new_session() as session, session.request(method, url, allow_redirects=False, **options) as response:
            return response.status, await response.json() if response.ok else {}
    except aiohttp.ClientConnectorError as error:  # No connection and no redirect, so the request was never sent.
        raise NotPerformed("The provider is unreachable.") from error
    except aiohttp.ClientError as error:
        raise TransientFailure("The provider did not respond.") from error


async def transfer(request: dict[str, Any], idempotency_key: str) -> dict[str, Any]:
    headers = {"Idempotency-Key": idempotency_key}
    status, body = await call_provider("POST", "/transfers", headers=headers, json=request)
    match status:
        case 200 | 201:
            return {"id": body["id"]}
        case 402:
            raise Refused("The payment was declined.")
        case 429:
            raise NotPerformed("The provider is throttling.")
    raise TransientFailure(f"The provider returned {status}.")


async def look_up_transfer(idempotency_key: str) -> Done | None:
    status, body = await call_provider("GET", f"/transfers/{idempotency_key}")
    if status not in (200, 404):
        raise TransientFailure(f"The provider returned {status}.")
    return Done({"id": body["id"]}) if status == 200 else None


transfer_effect = partial(
    Effect, look_up=look_up_transfer, keys_honoured_for=timedelta(days=1), result_shape={"id": str}
)


@app.on_queue(
    "memberships",
    container=customers,
    partition="customer_id",
    effects=[transfer_effect(name="charge"), transfer_effect(name="repay")],
)
async def sell_membership(purchase: dict[str, Any], work: UnitOfWork) -> str:
    """Charge a card for the membership, and repay it if another purchase has won.

    Two messages can buy the membership at the same time, each with its own card. Only one commits. The other's handler
    runs again, finds the membership, and learns from `completed_effect` that its first run charged a card.
    """
    if await work.get("membership"):
        if await work.completed_effect("charge"):
            repayment = {"account": purchase["card"], "cents": purchase["cents"]}
            await work.effect("repay", partial(transfer, repayment), request=repayment)
        return "already a member"

    charge = {"account": purchase["card"], "cents": -purchase["cents"]}
    try:
        receipt = await work.effect("charge", partial(transfer, charge), request=charge)
    except Refused:
        return "declined"

    work.create({"id": "membership", "card": purchase["card"], "receipt": receipt})
    return "sold"
