"""A bug that one message alone brings about: it is put aside with its reason, and everybody else gets through."""

from collections.abc import AsyncIterator
from pathlib import Path

import pytest
import pytest_asyncio

from local.stack import Stack
from tests.examples import place_order_body
from tests.local.host.waiting import eventually

from .desk import Desk
from .movements import level, movement, movements, of
from .stream import Stream

pytestmark = pytest.mark.asyncio(loop_scope="module")

APP = Path(__file__).parent / "stumbling_app"
ROOT = Path(__file__).parents[2]


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def desk(tmp_path_factory) -> AsyncIterator[Desk]:
    """A stack of its own, whose app has a bug."""
    settings = {"PYTHONPATH": str(ROOT)}
    async with (
        Stack.running(app_dir=APP, settings=settings, azurite=True, logs=tmp_path_factory.mktemp("logs")) as stack,
        Desk.at(stack) as desk,
    ):
        yield desk


async def test_a_message_that_alone_fails_is_dead_lettered_after_three_deliveries(desk):
    """With the exception's class and place, never its text; the order before it and the one behind it are processed."""
    await desk.send("orders", place_order_body("F1"), "F1/placed")
    await desk.until_empty()
    await desk.send("orders", place_order_body("F2", customerId="stumble"), "F2/placed")
    await eventually(lambda: "KeyError" in desk.app_log())  # F3 counts against F2 only if it starts after a failure
    await desk.send("orders", place_order_body("F3"), "F3/placed")
    await desk.until_empty()
    (letter,) = await desk.dead_letters("orders", "F2/placed")
    assert letter.dead_letter_reason == "Failed"
    assert letter.dead_letter_error_description.startswith("KeyError in function_app.stumbling.<locals>.handler, line")
    assert "secret" not in letter.dead_letter_error_description
    assert letter.delivery_count == 2  # times that it was given back before
    assert [len((await desk.documents("orders", id)).get("order", [])) for id in ("F1", "F2", "F3")] == [1, 0, 1]


async def test_an_event_that_alone_fails_is_parked_and_its_partition_goes_on(desk):
    """The events before and behind it count, those of its own batch included; a later batch is not held up."""
    async with Stream.at(desk, "stock-movements") as stream:
        bad = movement("F4-bad", "F4", "7", warehouse="stumble")
        good = movements("F4", 4)
        await stream.send("F4", [*good[:2], bad, *good[2:3]])
        await stream.send("F4", good[3:])
        await stream.until_read()
        (row,) = await stream.parked("F4")
        assert (row["Reason"], row["MessageId"]) == ("Failed", "F4-bad")
        assert await level(desk, "F4") == of(4)
