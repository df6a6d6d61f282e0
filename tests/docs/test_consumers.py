import asyncio

from idempotent_consumers.testing import Harness

from .pages import load


async def test_concurrent_deposits_and_their_copies_count_once():
    harness = Harness(load("consumers.md").app, settings={"Currency": "EUR"})
    amounts = [("m1", 0.1), ("m2", 0.2), ("m1", 0.1), ("m3", -1)]
    await asyncio.gather(
        *(harness.send("deposits", {"account_id": "a", "amount": amount}, message_id=id) for id, amount in amounts)
    )
    assert (await harness.get("accounts", "a", "balance"))["amount"] == "0.3"
    assert [each.message_id for each in harness.rejected()] == ["m3"]

    await asyncio.gather(
        *(harness.send("account-events", {"account_id": "a", "amount": 7}, message_id="e1") for _ in range(2))
    )
    entries = [each["text"] for each in await harness.documents("accounts") if "text" in each]
    assert sorted(entries) == ["0.1 EUR", "0.2 EUR", "7 EUR"]


async def test_each_type_of_account_change_reaches_its_handler():
    harness = Harness(load("consumers.md").app)
    for subject, frozen in {"Opened": False, "Frozen": True, "audit.read": True, "Unfrozen": False}.items():
        await harness.send("account-changes", {"account_id": "a"}, subject=subject)
        assert (await harness.get("accounts", "a", "status"))["frozen"] is frozen
    assert harness.rejected() == []
