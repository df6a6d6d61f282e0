"""Tests the handler in docs/table-storage.md with concurrent messages."""

import asyncio

from shared.testing import Harness, verify

from .pages import load


async def test_concurrent_purchases_count_once():
    app = load("table-storage.md").app
    harness, purchase = Harness(app), {"tenant": "acme", "member": 7, "points": 10}
    await asyncio.gather(*(harness.send("purchases", purchase, message_id=id) for id in "abcabc"))
    assert await harness.documents("members") == [{"id": "card-7", "tenant": "acme", "points": 30}]
    await verify(app, [("purchases", purchase)] * 2, schedules=20)
