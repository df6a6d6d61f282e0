"""Runs `verify` on the sample's handlers, to test them under duplicates, races and crashes."""

from datetime import UTC, datetime

from function_app import app
from shared.testing import Message, Tick, verify
from tests.support.event_batches import movement_members
from tests.support.examples import ORDER_ID, place_order_members

RECEIPT = {"chargeId": "ch-1", "isTaken": True}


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
    assert (await verify(app, messages, now=datetime(2026, 1, 31, 13, tzinfo=UTC), schedules=20)).schedules > 50
