"""Tests the timer that writes and corrects each warehouse's daily summary of stock movements ("closes the day")."""

import asyncio
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest

from shared.idempotency import Create, EntityAsMarker, IdempotentConsumer, Malformed, Occurrence
from shared.retail.backfill import backfill
from shared.retail.closing import Days, WarehouseDay, summary_id, warehouse_of
from shared.retail.stock import StockMovement, record_movement
from shared.stores.memory import MemoryStore
from shared.timers.due import CatchUpConsumer, catch_up
from tests.support.clock import ManualClock
from tests.support.consumers import build_consumer
from tests.support.counter import Bench, delivery
from tests.support.event_batches import movement_body
from tests.support.memory_queries import MemoryQueries


class Shop:
    """Simulates one instance of the app. `Shop(other)` is a second instance that shares `other`'s stores and clock."""

    def __init__(self, before: "Shop | None" = None) -> None:
        self.clock = before.clock if before else ManualClock()
        self.stock = before.stock if before else MemoryStore("sku", clock=self.clock)
        self.warehouses = before.warehouses if before else MemoryStore("warehouse", clock=self.clock)
        self.queries = MemoryQueries({"stock": self.stock, "warehouses": self.warehouses}.get)
        self.days = Days(self.queries)

    async def move(self, id: str, quantity: str, at: str, warehouse: str = "north") -> None:
        body = movement_body(id, f"sku-{id}", quantity=quantity, occurredAt=at, warehouse=warehouse)
        consumer = Bench(clock=self.clock).consumer(
            parse=StockMovement.from_delivery, handler=record_movement, store=self.stock
        )
        await consumer.consume(delivery(raw=body, message_id=id, account=f"sku-{id}"))

    async def close(self, now: str) -> int:
        """Run the daily summary timer at `now`. Return how many summaries and summary corrections it processed."""
        self.clock.moment = datetime.fromisoformat(now)
        consumer: IdempotentConsumer[WarehouseDay] = build_consumer(
            name="close_of_day",
            parse=WarehouseDay.from_delivery,
            partition=warehouse_of,
            handler=self.days.close_of_day,
            store=self.warehouses,
            placement=EntityAsMarker(summary_id),
            clock=self.clock,
        )
        return await catch_up(CatchUpConsumer(consumer, self.days.due))

    async def summary(self, day: str, warehouse: str = "north") -> tuple[Any, ...] | None:
        """Return the day's summary as (number of movements, quantity in, quantity out), or None if there is none."""
        found = await self.warehouses.read(warehouse, f"closed-{day}")
        return tuple(found.body[name] for name in ("movements", "came", "left")) if found else None


@pytest.fixture
def shop() -> Shop:
    shop = Shop()
    shop.clock.moment = datetime(2026, 1, 27, tzinfo=UTC)
    return shop


async def test_a_day_is_closed_an_hour_after_its_end(shop: Shop) -> None:
    """Each warehouse gets one daily summary that covers all its SKUs. Days are in UTC, wherever the warehouse is."""
    await shop.move("1", "10", "2026-01-30T23:59:59Z")
    await shop.move("2", "-2.50", "2026-01-31T08:00:00+09:00")
    await shop.move("3", "1", "2026-01-30T12:00:00Z", "south")
    await shop.move("4", "7", "2026-01-31T00:00:00Z")
    assert await shop.close("2026-01-31T00:59:00+00:00") == 0
    assert await shop.close("2026-01-31T01:00:00+00:00") == 2
    assert await shop.summary("2026-01-30") == (2, "10", "2.50")
    assert await shop.summary("2026-01-30", "south") == (1, "1", "0")
    assert await shop.summary("2026-01-31") is None


async def test_a_day_is_closed_once(shop: Shop) -> None:
    """Two concurrent runs write one summary, and a later run finds nothing to do."""
    await shop.move("1", "10", "2026-01-30T12:00:00Z")
    counts = await asyncio.gather(*(Shop(shop).close("2026-01-31T02:00:00+00:00") for _ in range(2)))
    assert max(counts) == 1
    assert await shop.close("2026-01-31T03:00:00+00:00") == 0
    assert await shop.summary("2026-01-30") == (1, "10", "0")


async def test_missed_days_are_caught_up_oldest_first(shop: Shop) -> None:
    """After downtime the timer fires only once, so that run must summarize every missed day that had movements."""
    for day in ("28", "27", "30"):
        await shop.move(day, day, f"2026-01-{day}T12:00:00Z")
    due = [each async for each in shop.days.due(datetime(2026, 1, 31, 2, tzinfo=UTC))]
    ends = [datetime(2026, 1, day, tzinfo=UTC) + timedelta(days=1) for day in (27, 28, 30)]
    assert due == [Occurrence("end-of-day", end, "north") for end in ends]
    assert await shop.close("2026-01-31T02:00:00+00:00") == 3
    assert [await shop.summary(f"2026-01-{day}") for day in range(27, 31)] == [
        (1, "27", "0"),
        (1, "28", "0"),
        None,
        (1, "30", "0"),
    ]


async def test_summary_from_another_writer_is_not_overwritten(shop: Shop) -> None:
    """The existing summary lacks the deduplication fields that the timer adds to its own summaries.

    The run therefore fails, and an operator has to investigate.
    """
    await shop.move("1", "10", "2026-01-30T12:00:00Z")
    await shop.warehouses.commit("north", [Create("closed-2026-01-30", {"id": "closed-2026-01-30"})])
    with pytest.raises(Exception, match="IdentityMismatch"):
        await shop.close("2026-01-31T02:00:00+00:00")


def test_invalid_warehouse_id_is_malformed() -> None:
    with pytest.raises(Malformed):
        WarehouseDay.from_delivery(Occurrence("end-of-day", datetime(2026, 1, 31, tzinfo=UTC), "a/b").delivery())


@pytest.mark.parametrize("moment", ["0001-01-01T00:00:00+05:00", "9999-12-31T23:00:00-05:00"])
def test_timestamp_that_overflows_in_utc_is_malformed(moment: str) -> None:
    """A movement needs a valid UTC date, because the daily summaries are grouped by it."""
    with pytest.raises(Malformed, match="occurredAt"):
        StockMovement.read(movement_body(occurredAt=moment))


async def test_a_backlog_that_is_read_after_the_close_corrects_the_summaries(shop: Shop) -> None:
    await shop.move("0", "1", "2026-01-30T11:00:00Z")
    await shop.close("2026-01-31T02:00:00+00:00")
    warehouses = ("east", "north", "west")
    for hour in (3, 4):
        for name in warehouses:
            await shop.move(f"{name}{hour}", "1", "2026-01-30T19:00:00Z", name)
        await asyncio.gather(*(Shop(shop).close(f"2026-01-31T0{hour}:00:00+00:00") for _ in range(2)))
    assert [await shop.summary("2026-01-30", name) for name in warehouses] == [(n, str(n), "0") for n in (2, 3, 2)]
    record = await shop.warehouses.read("north", "correction-2026-01-30-at-2026-01-31T04")
    assert (record.body["before"]["movements"], record.body["after"]["movements"]) == (2, 3)
    assert await shop.close("2026-02-01T05:00:00+00:00") == 0


@pytest.mark.parametrize("hour", [1, 2], ids=["the close", "a correction"])
async def test_a_movement_that_commits_while_its_day_is_summed_is_counted_later(shop: Shop, hour: int) -> None:
    shop.clock.moment = datetime(2026, 1, 31, hour - 1, tzinfo=UTC)
    await shop.move("1", "1", "2026-01-30T11:00:00Z")
    await shop.close(f"2026-01-31T0{hour}:00:00+00:00")
    shop.clock.advance(-5)
    await shop.move("2", "1", "2026-01-30T11:00:00Z")
    await shop.close(f"2026-01-31T0{hour + 1}:00:00+00:00")
    assert await shop.summary("2026-01-30") == (2, "2", "0")


async def test_the_backfill_corrects_a_day_with_movements_from_before_the_index(shop: Shop) -> None:
    old = {"type": "movement", "warehouse": "north", "quantity": "4", "occurredAt": "2026-01-31T08:00:00+09:00"}
    await shop.stock.commit("sku-old", [Create("movement-old", old)])
    await shop.move("new", "1", "2026-01-30T11:00:00Z")
    await shop.close("2026-01-31T02:00:00+00:00")
    assert [await backfill(shop.queries, shop.stock, shop.clock) for _ in range(2)] == [1, 0]
    await shop.close("2026-01-31T03:00:00+00:00")
    assert await shop.summary("2026-01-30") == (2, "5", "0")
