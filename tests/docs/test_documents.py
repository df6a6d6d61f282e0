"""Tests the handlers in docs/documents.md and docs/existing-data.md with concurrent messages."""

import asyncio
from datetime import timedelta

from shared.idempotency import Processed
from shared.testing import Harness, verify

from .pages import load


async def test_concurrent_holds_never_exceed_the_rooms_and_expire():
    harness = Harness(load("documents.md").app)
    await harness.seed("bookings", "h", {"id": "hotel", "rooms": 2})
    await asyncio.gather(*(harness.send("holds", {"hotel_id": "h", "guest": g}, message_id=g) for g in "abcdeabcde"))
    assert [each.get("status") for each in await harness.documents("bookings")] == ["held", "held", None]
    await harness.advance(timedelta(seconds=901))
    assert isinstance(await harness.send("holds", {"hotel_id": "h", "guest": "f"}), Processed)


async def test_concurrent_purchases_on_a_hierarchical_key_count_once():
    app = load("existing-data.md").app
    harness = Harness(app)
    purchases = [{"tenant": "acme", "member": n % 2, "points": 10} for n in range(6)]
    await asyncio.gather(*(harness.send("purchases", purchases[n % 6], message_id=f"m{n % 6}") for n in range(12)))
    card = {"id": "card", "points": 30, "tenantId": "acme", "member": {"number": 1}}
    assert await harness.get("members", ("acme", 1), "card") == card
    assert len(harness.published("statements")) == 6
    await verify(app, [("purchases", each) for each in purchases[:3]], schedules=20)


async def test_a_confirmed_hold_keeps_its_room():
    harness = Harness(load("documents.md").app)
    await harness.seed("bookings", "h", {"id": "hotel", "rooms": 1})
    for queue in ("holds", "confirmations"):
        await harness.send(queue, {"hotel_id": "h", "guest": "a"})
    await harness.advance(timedelta(seconds=901))
    assert (await harness.send("holds", {"hotel_id": "h", "guest": "b"})).description == "No room is free."
