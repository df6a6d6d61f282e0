"""Helpers to inspect the payment provider and a worker's claim (its time-limited lock on a message)."""

from datetime import datetime, timedelta
from typing import Any

from local.stack import Payments

from .desk import Desk


async def charges(provider: Payments, *order_ids: str) -> list[int]:
    """Return how often each order was charged or declined, according to the provider's own records."""
    books = [entry.order_id for entry in await provider.books()]
    return [books.count(order_id) for order_id in order_ids]


async def until_called(desk: Desk, *order_ids: str) -> None:
    """Wait until a charge request for each of these orders is hanging at the payment provider."""

    async def called() -> bool:
        return {hold["order_id"] for hold in await desk.stack.payments.holds()} >= set(order_ids)

    await desk.until(called)


async def until_looked_up(desk: Desk) -> int:
    """Wait until a request to look up a charge is hanging at the payment provider.

    Returns the number that the provider gave the request, which a test needs in order to let the request continue.
    """

    async def asked() -> int | None:
        holds = await desk.stack.payments.holds()
        return next((hold["n"] for hold in holds if hold["call"] == "look_up"), None)

    return int(await desk.until(asked))


async def claim_of(desk: Desk, order_id: str) -> dict[str, Any] | None:
    """Return the marker document with which a worker locks the order while charging it, or None if there is none."""
    markers = (await desk.documents("orders", order_id)).get("marker", [])
    return next((each for each in markers if "claimedUntil" in each), None)


async def age_claim(desk: Desk, order_id: str, by: timedelta) -> None:
    """Move the timestamps of the order's claim (lock) into the past, because a test cannot advance the app's clock."""
    claimed = await claim_of(desk, order_id)
    assert claimed
    marker = claimed["marker"]
    claimed["claimedUntil"] -= by.total_seconds()
    for times, name in ((marker["claim"], "until"), (marker["effects"]["charge"], "begunAt")):
        times[name] = (datetime.fromisoformat(times[name]) - by).isoformat()
    await desk.database.get_container_client("orders").replace_item(claimed["id"], claimed)
