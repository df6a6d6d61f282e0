"""Helpers to inspect the payment provider, and to expire a worker's claim on a message without waiting."""

from datetime import datetime, timedelta
from typing import Any

from local.stack import Payments

from .desk import Desk


async def charges(provider: Payments, *order_ids: str) -> list[int]:
    """Return how often each order was charged or declined, according to the provider's own records."""
    books = [entry.order_id for entry in await provider.books()]
    return [books.count(order_id) for order_id in order_ids]


async def until_called(desk: Desk, *order_ids: str) -> None:
    """Wait until the provider is holding a charge request for each of these orders."""

    async def called() -> bool:
        return {hold["order_id"] for hold in await desk.stack.payments.holds()} >= set(order_ids)

    await desk.until(called)


async def until_looked_up(desk: Desk) -> int:
    """Wait until the provider is holding a look-up request, and return the number of that hold."""

    async def asked() -> int | None:
        holds = await desk.stack.payments.holds()
        return next((hold["n"] for hold in holds if hold["call"] == "look_up"), None)

    return int(await desk.until(asked))


async def claim_of(desk: Desk, order_id: str) -> dict[str, Any] | None:
    """Return the marker that claims the order's charge, or None if charging has not started or has finished."""
    markers = (await desk.documents("orders", order_id)).get("marker", [])
    return next((each for each in markers if "claimedUntil" in each), None)


async def age_claim(desk: Desk, order_id: str, by: timedelta) -> None:
    """Move a claim's stored timestamps into the past, because a test cannot advance the app's clock."""
    claimed = await claim_of(desk, order_id)
    assert claimed
    marker = claimed["marker"]
    claimed["claimedUntil"] -= by.total_seconds()
    for times, name in ((marker["claim"], "until"), (marker["effects"]["charge"], "begunAt")):
        times[name] = (datetime.fromisoformat(times[name]) - by).isoformat()
    await desk.database.get_container_client("orders").replace_item(claimed["id"], claimed)
