"""Concurrent handlers lose no update, and guarded reads rule out write skew."""

import asyncio
from dataclasses import dataclass
from decimal import Decimal

import pytest

from shared.idempotency import Create, Delete, Processed, Refused, Rejected, Replace, UnitOfWork, Upsert
from tests.counter import Bench, delivery, kinds, many


@pytest.fixture
def bench():
    return Bench()


@pytest.mark.parametrize("opening", [None, 10])
async def test_concurrent_get_and_upsert_lose_no_update(opening):
    async def pay(message, work):
        account = await work.get("account") or {"id": "account", "total": 0}
        await asyncio.sleep(0)
        work.upsert(account | {"total": account["total"] + message["amount"]})

    bench = Bench(handler=pay)
    if opening:
        await bench.memory.commit("1", [Create("account", {"total": opening})])
    consumer = bench.consumer()
    outcomes = await asyncio.gather(*(consumer.consume(each, patience=600) for each in many(10, amount=10)))
    assert kinds(outcomes) == [Processed] * 10
    assert await bench.total() == (opening or 0) + 100


@pytest.mark.parametrize("present", [False, True])
@pytest.mark.parametrize(("for_update", "second"), [(True, Rejected), (False, Processed)])
async def test_only_a_guarded_read_prevents_write_skew(present, for_update, second):
    async def unless(message, work):
        other = await work.get(message["unless"], for_update=for_update)
        await asyncio.sleep(0)
        if other and other["done"]:
            raise Refused("Too late.")
        work.upsert({"id": message["do"], "done": True})

    bench = Bench(handler=unless)
    if present:
        await bench.memory.commit("1", [Create(id, {"done": False}) for id in ("ship", "cancel")])
    messages = [delivery({"do": a, "unless": b}, message_id=a) for a, b in (("ship", "cancel"), ("cancel", "ship"))]
    assert kinds(await asyncio.gather(*map(bench.consumer().consume, messages))) == [Processed, second]


async def test_a_guard_changes_no_content_and_yields_to_a_write(bench):
    await bench.memory.commit("1", [Create("held", {"n": 1, "marker": {"key": "k"}}, ttl=60)])
    before = await bench.memory.read("1", "held")
    work = UnitOfWork(bench.memory, "1")
    for id in ("held", "absent", "written"):
        await work.get(id, for_update=True)
    work.upsert({"id": "written"})
    work.upsert({"id": "unread"})
    assert kinds(work.operations) == [Create, Upsert, Replace, Create, Delete]
    await bench.memory.commit("1", work.operations)
    assert (await bench.memory.read("1", "held")).whole == before.whole
    assert await bench.memory.read("1", "absent") is None


async def test_a_model_is_staged_as_json(bench):
    @dataclass
    class Price:
        id: str
        amount: Decimal

    work = UnitOfWork(bench.memory, "1")
    work.create(Price("p", Decimal("1.10")))
    assert await work.get("p") == {"id": "p", "amount": "1.10", "account": "1"}
    with pytest.raises(TypeError, match="not list"):
        work.create([])
