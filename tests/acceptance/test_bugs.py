"""Tests that a message that triggers a handler bug is dead-lettered or parked (saved for an operator)."""

from collections.abc import AsyncIterator
from pathlib import Path

import pytest
import pytest_asyncio

from local.stack import Stack
from tests.support.examples import place_order_body
from tests.support.waiting import eventually

from .desk import Desk
from .movements import expected_level, level, movement, movements
from .stream import Stream

pytestmark = pytest.mark.asyncio(loop_scope="module")

APP = Path(__file__).parent / "stumbling_app"
ROOT = Path(__file__).parents[2]


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def desk(tmp_path_factory) -> AsyncIterator[Desk]:
    """Start separate local services with the app whose handlers have a deliberate bug."""
    settings = {"PYTHONPATH": str(ROOT)}
    async with (
        Stack.running(app_dir=APP, settings=settings, azurite=True, logs=tmp_path_factory.mktemp("logs")) as stack,
        Desk.at(stack) as desk,
    ):
        yield desk


async def test_message_that_triggers_a_bug_is_dead_lettered_after_three_deliveries(desk):
    """The dead-letter description has the exception's class and location, but never the exception's message."""
    await desk.send("orders", place_order_body("F1"), "F1/placed")
    await desk.until_empty()
    await desk.send("orders", place_order_body("F2", customerId="stumble"), "F2/placed")
    # The library does not dead-letter F2 while the handler might be failing for every message. Another message must
    # first start after F2's failure and succeed. So wait for F2's error before sending F3.
    await eventually(lambda: "KeyError" in desk.app_log())
    await desk.send("orders", place_order_body("F3"), "F3/placed")
    await desk.until_empty()
    (letter,) = await desk.dead_letters("orders", "F2/placed")
    assert letter.dead_letter_reason == "Failed"
    assert letter.dead_letter_error_description.startswith("KeyError in function_app.stumbling.<locals>.function, line")
    assert "secret" not in letter.dead_letter_error_description
    assert letter.delivery_count == 2  # the first two deliveries were abandoned
    assert [len((await desk.documents("orders", id)).get("order", [])) for id in ("F1", "F2", "F3")] == [1, 0, 1]


async def test_event_that_triggers_a_bug_is_parked_and_its_partition_continues(desk):
    """The other events in the failing event's batch are processed, and so is the next batch."""
    async with Stream.at(desk, "stock-movements") as stream:
        bad = movement("F4-bad", "F4", "7", warehouse="stumble")
        good = movements("F4", 4)
        await stream.send("F4", [*good[:2], bad, *good[2:3]])
        await stream.send("F4", good[3:])
        await stream.until_read()
        (row,) = await stream.parked("F4")
        assert (row["Reason"], row["MessageId"]) == ("Failed", "F4-bad")
        assert await level(desk, "F4") == expected_level(4)
