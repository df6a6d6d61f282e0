"""Tests that an order's steps (picked, packed, shipped) are recorded in its document, once each and in sequence."""

import json
from typing import Any

import pytest

from shared.idempotency import (
    Create,
    Delivery,
    InboxMarker,
    Outcome,
    Processed,
    Rejected,
    RetentionWindow,
    SessionSettings,
    TransientFailure,
)
from shared.retail.steps import STEPS, AdvanceOrder, advance_order, order_in_session
from shared.stores.memory import MemoryStore
from tests.support.consumers import build_consumer


def step(name: str, order_id: str = "1001", **changes: Any) -> Delivery:
    """Build a message that reports one step of an order, such as "picked"."""
    body = json.dumps({"orderId": order_id, "step": name, "at": "2026-01-31T12:00:00Z"}).encode()
    parts: dict[str, Any] = {"source": "order-steps", "message_id": f"1001/{name}", "session_id": "1001"}
    return Delivery(**parts | {"body": body} | changes)


class Warehouse:
    """The `advance_order` consumer and its in-memory store."""

    def __init__(self) -> None:
        self.store = MemoryStore(partition_property="orderId")
        self.consumer = build_consumer(
            name="advance_order",
            parse=AdvanceOrder.from_delivery,
            partition=order_in_session,
            handler=advance_order,
            store=self.store,
            placement=InboxMarker(RetentionWindow(86_400)),
            sessions=SessionSettings(10),
        )

    async def place(self) -> None:
        await self.store.commit("1001", [Create("1001", {"id": "1001", "type": "order", "total": "5"})])

    async def consume(self, delivery: Delivery) -> Outcome:
        return await self.consumer.consume(delivery, retry_budget=0)

    async def order(self) -> dict[str, Any]:
        found = await self.store.read("1001", "1001")
        assert found
        return dict(found.body)


@pytest.fixture
async def warehouse() -> Warehouse:
    warehouse = Warehouse()
    await warehouse.place()
    return warehouse


async def test_steps_are_appended_in_sequence_and_other_fields_are_kept(warehouse: Warehouse) -> None:
    for name in STEPS:
        assert isinstance(await warehouse.consume(step(name)), Processed)
    order = await warehouse.order()
    assert ([each["step"] for each in order["steps"]], order["total"]) == (list(STEPS), "5")


@pytest.mark.parametrize("name", ["packed", "shipped"])
async def test_step_out_of_sequence_is_rejected(warehouse: Warehouse, name: str) -> None:
    outcome = await warehouse.consume(step(name))
    assert isinstance(outcome, Rejected)
    assert outcome.description == f"Step {name} does not follow placed."


async def test_step_is_retried_until_its_order_exists() -> None:
    """Orders and their steps use different queues, so "picked" can arrive before the order itself."""
    warehouse = Warehouse()
    with pytest.raises(TransientFailure, match="not been placed yet"):
        await warehouse.consume(step("picked"))
    await warehouse.place()
    assert isinstance(await warehouse.consume(step("picked")), Processed)


@pytest.mark.parametrize(
    ("delivery", "reason"),
    [
        (step("picked", session_id=None), "NoStableKey"),
        (step("picked", session_id="a/b"), "IdentityMismatch"),
        (step("picked", order_id="1002"), "IdentityMismatch"),
        (step("picked", message_id="1001/packed"), "IdentityMismatch"),
        (step("lost"), "Malformed"),
    ],
)
async def test_invalid_or_inconsistent_step_is_rejected(warehouse: Warehouse, delivery: Delivery, reason: str) -> None:
    """The session id, the message id and the body must be valid and agree with each other."""
    outcome = await warehouse.consume(delivery)
    assert isinstance(outcome, Rejected)
    assert outcome.reason == reason
    assert "steps" not in await warehouse.order()
