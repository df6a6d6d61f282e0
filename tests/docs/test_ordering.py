"""Tests the handlers in docs/ordering.md with concurrent messages."""

import asyncio

import pytest

from shared.idempotency import Reason
from shared.testing import Harness

from .pages import load


@pytest.mark.parametrize(
    ("source", "container", "id", "field"),
    [("van-positions", "vans", "position", "street"), ("prices", "price-lists", "price-tea", "cents")],
)
async def test_the_newest_version_wins(source, container, id, field):
    harness = Harness(load("ordering.md").app)
    messages = [{"van_id": "v", "market": "v", "sku": "tea", "revision": n, field: n} for n in (2, 3, 3, 1)]
    await asyncio.gather(*(harness.send(source, each, message_id=f"m{each['revision']}") for each in messages))
    assert (await harness.get(container, "v", id))[field] == 3


async def test_each_product_has_its_own_version():
    harness = Harness(load("ordering.md").app)
    for sku, revision in [("tea", 40), ("coffee", 3), ("coffee", 2)]:
        await harness.send("prices", {"market": "nl", "sku": sku, "revision": revision, "cents": revision})
    prices = {each["id"]: each["cents"] for each in await harness.documents("price-lists")}
    assert prices == {"price-tea": 40, "price-coffee": 3}


async def test_a_tenants_orders_have_their_own_counters_and_sessions():
    harness = Harness(load("ordering.md").app)

    async def change(tenant, order, revision, body=None):
        session = f"{tenant}:order-{order}"
        body = body or {"order_id": order, "revision": revision, "status": f"revision {revision}"}
        outcome = await harness.send("order-changes", body, message_id=f"{session}/{revision}", session_id=session)
        return getattr(outcome, "reason", type(outcome).__name__)

    assert await change("acme", 7, 5) == "Processed"
    assert await change("acme", 7, 4) == "Stale"
    assert await change("acme", 7, 6, body=b"{") == Reason.MALFORMED
    assert await change("acme", 7, 7) == Reason.BLOCKED

    assert await change("acme", 8, 1) == "Processed"
    assert await change("globex", 7, 1) == "Processed"
    assert (await harness.get("tenants", "acme", "order-7"))["status"] == "revision 5"


async def test_steps_are_applied_once_and_stop_at_an_unreadable_one():
    harness = Harness(load("ordering.md").app)
    for n, body in enumerate([{"step": "pick"}, {"step": "pack"}, b"{", {"step": "ship"}]):
        await asyncio.gather(*(harness.send("order-steps", body, message_id=f"m{n}", session_id="v") for _ in range(2)))
    assert (await harness.get("fulfilment", "v", "progress"))["steps"] == ["pick", "pack"]
    assert {each.reason for each in harness.rejected()} == {Reason.MALFORMED, Reason.BLOCKED}
