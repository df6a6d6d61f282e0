"""Tests the handler in README.md with concurrent messages."""

import asyncio

from idempotent_consumers.testing import Harness

from .pages import load


async def test_copies_change_nothing_and_concurrent_deposits_all_count():
    harness, body = Harness(load("README.md").app), {"account_id": "a", "cents": 5}
    await asyncio.gather(*(harness.send("deposits", body, message_id=f"m{n % 3}") for n in range(6)))
    assert (await harness.get("accounts", "a", "balance"))["cents"] == 15
    assert len(harness.published("account-events")) == 3
