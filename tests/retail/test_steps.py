"""An order's steps: each once, in their order, in the order's document."""

import json
from typing import Any

import pytest

from shared.idempotency import (
    Create,
    Delivery,
    IdempotentConsumer,
    InboxMarker,
    Line,
    Outcome,
    Processed,
    Rejected,
    RetentionWindow,
    TransientFailure,
)
from shared.retail.steps import STEPS, AdvanceOrder, advance_order, order_in_session
from shared.stores.memory import MemoryStore


def step(name: str, order_id: str = "1001", **changes: Any) -> Delivery:
    """A step as the warehouse tells it."""
    body = json.dumps({"orderId": order_id, "step": name, "at": "2026-01-31T12:00:00Z"}).encode()
    parts: dict[str, Any] = {"source": "order-steps", "message_id": f"1001/{name}", "session_id": "1001"}
    return Delivery(**parts | {"body": body} | changes)


class Warehouse:
    """The consumer with its store."""

    def __init__(self) -> None:
        self.store = MemoryStore(partition_property="orderId")
        self.consumer = IdempotentConsumer(
            name="advance_order",
            parse=AdvanceOrder.from_delivery,
            partition=order_in_session,
            handler=advance_order,
            store=self.store,
            placement=InboxMarker(RetentionWindow(86_400)),
            line=Line(10),
        )

    async def place(self) -> None:
        await self.store.commit("1001", [Create("1001", {"id": "1001", "type": "order", "total": "5"})])

    async def tell(self, delivery: Delivery) -> Outcome:
        return await self.consumer.consume(delivery, patience=0)

    async def order(self) -> dict[str, Any]:
        found = await self.store.read("1001", "1001")
        assert found
        return dict(found.body)


@pytest.fixture
async def warehouse() -> Warehouse:
    warehouse = Warehouse()
    await warehouse.place()
    return warehouse


async def test_steps_are_written_down_in_their_order(warehouse: Warehouse) -> None:
    """And the order keeps what it was."""
    for name in STEPS:
        assert isinstance(await warehouse.tell(step(name)), Processed)
    order = await warehouse.order()
    assert ([each["step"] for each in order["steps"]], order["total"]) == (list(STEPS), "5")


@pytest.mark.parametrize("name", ["packed", "shipped"])
async def test_a_step_that_is_not_the_next_is_refused(warehouse: Warehouse, name: str) -> None:
    """What the warehouse has not done cannot be followed by anything."""
    outcome = await warehouse.tell(step(name))
    assert isinstance(outcome, Rejected)
    assert outcome.description == f"Step {name} does not follow placed."


async def test_a_step_waits_for_its_order() -> None:
    """It comes through another queue."""
    warehouse = Warehouse()
    with pytest.raises(TransientFailure, match="not been placed yet"):
        await warehouse.tell(step("picked"))
    await warehouse.place()
    assert isinstance(await warehouse.tell(step("picked")), Processed)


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
async def test_what_names_two_things_is_refused(warehouse: Warehouse, delivery: Delivery, reason: str) -> None:
    """Session, message id and body say the same, or a person is asked."""
    outcome = await warehouse.tell(delivery)
    assert isinstance(outcome, Rejected)
    assert outcome.reason == reason
    assert "steps" not in await warehouse.order()
