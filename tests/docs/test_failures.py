"""Tests the handlers in docs/failures.md with concurrent messages."""

import asyncio

import pytest

from shared.idempotency import Reason, TransientFailure
from shared.testing import Harness

from .pages import load


async def test_concurrent_withdrawals_never_overdraw():
    harness, body = Harness(load("failures.md").app), {"account_id": "a", "cents": 40}
    with pytest.raises(TransientFailure, match="not open"):
        await harness.send("withdrawals", body)
    await harness.seed("accounts", "a", {"id": "balance", "cents": 100})
    await asyncio.gather(*(harness.send("withdrawals", body, message_id=f"m{n}") for n in "112233"))
    assert (await harness.get("accounts", "a", "balance"))["cents"] == 20
    assert {each.reason for each in harness.rejected()} == {Reason.REFUSED}


async def test_a_declared_exception_is_transient():
    page = load("failures.md")
    page.TransientFailure = lambda *_, **__: ConnectionResetError()
    with pytest.raises(TransientFailure, match="ConnectionResetError"):
        await Harness(page.app).send("withdrawals", {"account_id": "a", "cents": 40})
