"""Tests the handlers in docs/documents.md and docs/existing-data.md with concurrent messages."""

import asyncio
from datetime import timedelta

import pytest

from shared.idempotency import Duplicate, Processed
from shared.testing import Harness, verify

from .pages import load

OVER_A_WEEK = timedelta(days=7, seconds=1)


@pytest.fixture
async def harness():
    harness = Harness(load("documents.md").app)
    await harness.seed("coupons", "c1", {"id": "membership"})
    return harness


def coupon(code):
    return {"customer_id": "c1", "code": code}


async def test_concurrent_requests_issue_one_coupon_which_expires(harness):
    await asyncio.gather(*(harness.send("coupon-requests", coupon(code), message_id=code) for code in "abcdeabcde"))
    assert [each.get("status") for each in await harness.documents("coupons")] == ["active", None]
    await harness.advance(OVER_A_WEEK)
    assert isinstance(await harness.send("coupon-requests", coupon("f")), Processed)


async def test_a_redeemed_coupon_is_kept(harness):
    for queue in ("coupon-requests", "coupon-redemptions"):
        await harness.send(queue, coupon("a"))
    await harness.advance(OVER_A_WEEK)
    assert (await harness.get("coupons", "c1", "a"))["status"] == "redeemed"


async def test_a_wish_list_is_its_own_marker(harness):
    wish_list = {"customer_id": "c1", "list_id": "w1", "title": "Birthday"}
    assert isinstance(await harness.send("new-wish-lists", wish_list, message_id="m1"), Processed)
    await harness.advance(timedelta(days=365))
    assert isinstance(await harness.send("new-wish-lists", wish_list, message_id="m1"), Duplicate)


async def test_concurrent_items_enter_the_basket_once(harness):
    items = {id: {"customer_id": "c1", "product": id} for id in "abc"}
    await asyncio.gather(*(harness.send("basket-items", items[id], message_id=id) for id in "abcabc"))
    assert sorted((await harness.get("baskets", "c1", "basket"))["products"]) == list(items)
    await verify(load("documents.md").app, [("basket-items", items["a"])] * 2, schedules=20)


async def test_concurrent_purchases_on_a_hierarchical_key_count_once():
    app = load("existing-data.md").app
    harness = Harness(app)
    purchases = [{"tenant": "acme", "member": n % 2, "points": 10} for n in range(6)]
    await asyncio.gather(*(harness.send("purchases", purchases[n % 6], message_id=f"m{n % 6}") for n in range(12)))
    card = {"id": "card", "points": 30, "tenantId": "acme", "member": {"number": 1}}
    assert await harness.get("members", ("acme", 1), "card") == card
    assert len(harness.published("statements")) == 6
    await verify(app, [("purchases", each) for each in purchases[:3]], schedules=20)
