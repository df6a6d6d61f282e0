"""Tests that the newest price is kept, even if price events arrive late, twice or at another worker."""

import json
from typing import Any

import pytest

from .desk import Desk

pytestmark = pytest.mark.asyncio(loop_scope="session")


def price(sku: str, revision: int, amount: str | None = None) -> tuple[None, bytes]:
    """Build a price event. It needs no message id, because its revision identifies it."""
    body = {
        "sku": sku,
        "price": amount or f"{revision}.50",
        "currency": "EUR",
        "revision": revision,
        "changedAt": "2026-01-31T12:00:00Z",
    }
    return None, json.dumps(body).encode()


async def stored(desk: Desk, sku: str) -> dict[str, Any]:
    """Return the price document of a SKU, which must be the only document in its partition."""
    found = await desk.documents("prices", sku)
    [[document]] = found.values()
    return document


async def test_a_batch_is_one_write_and_leaves_no_marker(desk, prices):
    """The batch has ten revisions of one SKU's price, out of order. Only the newest is written."""
    await prices.send("R1", [price("R1", revision) for revision in (3, 10, 1, 2, 7, 4, 5, 6, 9, 8)])
    await prices.until_read()
    assert (await stored(desk, "R1"))["price"] == "10.50"
    assert await desk.requests("prices", "R1") in (["Create"], ["Batch"])


async def test_an_old_price_changes_nothing_on_another_worker(desk, prices):
    """After a restart, the worker ignores a price unless its revision is higher than the stored one."""
    await prices.send("R2", [price("R2", 5)])
    await prices.until_read()
    before = await stored(desk, "R2")
    killed = await desk.kill_worker()
    await desk.host.wait_running(after=killed)
    for late in (price("R2", 4), price("R2", 5, "99")):
        await prices.send("R2", [late])
        await prices.until_read()
    assert await stored(desk, "R2") == before
    await prices.send("R2", [price("R2", 6)])
    await prices.until_read()
    assert (await stored(desk, "R2"))["price"] == "6.50"


async def test_killed_before_the_write_of_a_price(desk, prices):
    """If the worker is killed before it writes a price, the batch is redelivered and the newest price is written."""
    await desk.stack.cosmos.fault(partition_key="R3", when="before", hold=True, drop=True, times=None)
    await prices.send("R3", [price("R3", 1), price("R3", 2)])
    await desk.until_held("R3")
    killed = await desk.kill_worker()
    await desk.release_all()
    await desk.host.wait_running(after=killed)
    await prices.until_read()
    assert (await stored(desk, "R3"))["price"] == "2.50"


async def test_a_replay_of_the_whole_hub_writes_nothing(desk, prices):
    skus = [f"R4-{n}" for n in range(8)]
    for revision in (1, 2):
        for sku in skus:
            await prices.send(sku, [price(sku, revision)])
            await prices.until_read()
    before = [await stored(desk, sku) for sku in skus]
    again = await prices.delivered_again()
    await prices.replay()
    assert await prices.delivered_again() >= again + 2 * len(skus)
    assert [await stored(desk, sku) for sku in skus] == before


async def test_a_price_that_cannot_be_read_is_parked(desk, prices):
    """A malformed event is saved for an operator (parked), and a valid event in the same batch is still processed."""
    await prices.send("R5", [(None, b'{"sku": "R5"'), price("R5", 1)])
    await prices.until_read()
    [row] = await prices.parked("R5")
    assert row["Reason"] == "Malformed"
    assert (await stored(desk, "R5"))["price"] == "1.50"
