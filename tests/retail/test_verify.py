"""Tests the sample's handlers under duplicates, races and crashes, and with late messages."""

from datetime import UTC, datetime, timedelta

from function_app import app
from shared.app.handles.context import handler_scope
from shared.retail.closing import queries
from shared.testing import Harness, Message, Tick, verify
from tests.support.event_batches import movement_members
from tests.support.examples import ORDER_ID, place_order_members
from tests.support.memory_queries import MemoryQueries

RECEIPT = {"chargeId": "ch-1", "isTaken": True}


class ScheduledQueries:
    """Makes each query a step of `verify` that depends on every partition."""

    async def lowest(self, container, field, **bounds):
        return await self._step(container, lambda queries: queries.lowest(container, field, **bounds))

    async def highest(self, container, field):
        return await self._step(container, lambda queries: queries.highest(container, field))

    async def having(self, container, field, value):
        async def collect(queries):
            return [document async for document in queries.having(container, field, value)]

        for document in await self._step(container, collect):
            yield document

    async def _step(self, container, query):
        store = handler_scope().stores[container.name]
        queries = MemoryQueries(lambda _: store.memory)
        return await store._call([None], lambda: query(queries), lambda: f"queries {container.name}")


async def test_an_order_with_its_payment_notification_and_first_step():
    step = {"orderId": ORDER_ID, "step": "picked", "at": "2026-01-31T13:00:00Z"}
    messages = [
        Message("orders", place_order_members(), message_id=f"{ORDER_ID}/placed"),
        Message("order-steps", step, message_id=f"{ORDER_ID}/picked", session_id=ORDER_ID),
    ]
    assert (await verify(app, messages, effects={"charge": RECEIPT}, schedules=20)).schedules > 50


async def test_stock_movements_and_the_close_of_their_day():
    movements = [Message("stock-movements", movement_members(id), message_id=id, partition_key="sku-1") for id in "ab"]
    messages = [*movements, Tick("close_of_day", datetime(2026, 2, 1, 12, tzinfo=UTC))]
    now = datetime(2026, 1, 31, 13, tzinfo=UTC)
    assert (
        await verify(app, messages, dependencies={queries: ScheduledQueries()}, now=now, schedules=20)
    ).schedules > 50


async def test_a_late_movement_and_a_late_copy_count_once_in_the_stock_level():
    harness = Harness(app, now=datetime(2026, 1, 31, 13, tzinfo=UTC))
    older = movement_members("older", quantity="1", occurredAt="2026-01-30T12:00:00Z")
    newer = movement_members("newer", quantity="20")
    for movement in (newer, older, newer):
        await harness.send("stock-movements", movement, message_id=movement["movementId"], partition_key="sku-1")
        await harness.advance(timedelta(days=6))

    assert (await harness.get("stock", "sku-1", "level"))["sum"] == "21"
    assert harness.rejected() == []


async def test_an_order_event_that_is_redelivered_after_the_provider_has_forgotten_its_key_is_not_charged():
    harness = Harness(app, effects={"charge": RECEIPT})
    await harness.send("orders", place_order_members(), message_id=f"{ORDER_ID}/placed")
    await harness.advance(timedelta(days=13))

    [placed] = [event for event in harness.published("order-events") if event.subject == "OrderPlaced"]
    await harness.redeliver(placed.message_id)

    assert len(harness.calls("charge")) == 1
    assert harness.rejected() == []
