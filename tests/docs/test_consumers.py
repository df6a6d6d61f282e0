import asyncio
from unittest.mock import MagicMock

from idempotent_consumers.testing import Harness

from .pages import load


async def test_concurrent_deposits_and_their_copies_count_once():
    harness = Harness(load("consumers.md").app)
    amounts = [("m1", 0.1), ("m2", 0.2), ("m1", 0.1), ("m3", -1)]
    await asyncio.gather(
        *(harness.send("deposits", {"account_id": "a", "amount": amount}, message_id=id) for id, amount in amounts)
    )
    assert (await harness.get("accounts", "a", "balance"))["amount"] == "0.3"
    assert [each.message_id for each in harness.rejected()] == ["m3"]

    await asyncio.gather(
        *(harness.send("account-events", {"account_id": "a", "amount": 7}, message_id="e1") for _ in range(2))
    )
    statement = await harness.get("accounts", "a", "statement")
    assert sorted(statement["lines"]) == ["Deposit of 0.1", "Deposit of 0.2", "Deposit of 7"]


async def test_each_type_of_account_change_reaches_its_handler():
    harness = Harness(load("consumers.md").app)
    for subject, frozen in {"Opened": False, "Frozen": True, "audit.read": True, "Unfrozen": False}.items():
        await harness.send("changes", {"account_id": "a"}, subject=subject)
        assert (await harness.get("accounts", "a", "status"))["frozen"] is frozen
    assert harness.rejected() == []


async def test_a_fee_and_its_copy_count_once():
    harness = Harness(load("consumers.md").app)
    await asyncio.gather(*(harness.send("fees", {"account_id": "a", "amount": 2}, message_id="f") for _ in range(2)))
    assert (await harness.get("accounts", "a", "balance"))["amount"] == "-2"


async def test_a_timeout_of_the_shared_client_is_transient():
    page, client = load("consumers.md"), MagicMock()
    client.get.return_value.__aenter__.return_value.text.side_effect = [TimeoutError(), "0.5"]
    harness = Harness(page.app, dependencies={page.rates: client})
    await harness.send("dollars", {"account_id": "a", "amount": 10})
    assert client.get.call_count == 2
    assert (await harness.get("accounts", "a", "balance"))["amount"] == "5.0"
