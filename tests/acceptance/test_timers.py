"""Tests that each scheduled run of a timer takes effect once, despite repeats, concurrent hosts and crashes."""

from collections.abc import AsyncIterator
from datetime import UTC, datetime
from pathlib import Path

import aiohttp
import pytest
import pytest_asyncio

from local.host.host import FunctionsHost
from local.stack import Stack
from local.stack.launcher import ROOT
from tests.local.host.timer_stage import staged_timers

from .desk import Desk
from .movements import movement
from .stream import Stream

pytestmark = pytest.mark.asyncio(loop_scope="module")

HOURLY_APP = Path(__file__).parent / "hourly_app"
WAREHOUSES = ("north", "south")
CLOSE = "close_of_day"
TIMER_DISABLED = {f"AzureWebJobs.{CLOSE}.Disabled": "true"}
"""Turns off the timer that summarizes each day's stock movements, so it cannot fire while a test is sending them."""


async def test_run_repeated_after_a_lost_instance_is_a_duplicate(tmp_path: Path) -> None:
    """The next instance's host repeats the run as past due.

    The manual run that follows counts as the latest scheduled time.
    """
    ahead = tmp_path / "ahead"
    ahead.write_text("0")
    async with Stack.running(host=False, azurite=True, logs=tmp_path) as stack, Desk.at(stack) as desk:
        services = stack.services.settings()
        more = {"AHEAD": str(ahead), "PYTHONPATH": str(ROOT), "COSMOS": services["CosmosConnection"]}
        async with staged_timers(services["AzureWebJobsStorage"], tmp_path, app=HOURLY_APP, more=more) as stage:
            status = await stage.first_status("hourly")
            ahead.write_text(str((status["Next"] - datetime.now(UTC)).total_seconds()))
            stage.advance_to(status["Next"])
            await stage.updated("hourly", status)
            await stage.run_by_hand("hourly", '{"input": ""}')
            runs = [(run["end"], run["past_due"]) for run in await stage.sees("hourly", 3)]
        assert runs == [("done", False), ("done", True), ("done", False)]
        written = await desk.documents("orders", "hourly")
        assert {kind: len(found) for kind, found in written.items()} == {"report": 1, "marker": 1, "timerProgress": 1}


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def desk(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[Desk]:
    """Start the sample app, and disable the timer that summarizes each day's stock movements.

    The tests share this app. It summarizes days in date order, so each test must use later dates than the one before.
    """
    logs = tmp_path_factory.mktemp("days")
    async with Stack.running(azurite=True, settings=TIMER_DISABLED, logs=logs) as stack, Desk.at(stack) as desk:
        yield desk


async def move(desk: Desk, *days: str) -> None:
    """For each day and warehouse, send one stock movement that adds 1 unit and one that removes 2 units."""
    async with Stream.at(desk, "stock-movements") as stream:
        for day in days:
            at = f"2026-03-{day}T12:00:00Z"
            events = [
                movement(f"{day}-{warehouse}-{n}", "T1", quantity, warehouse=warehouse, occurredAt=at)
                for warehouse in WAREHOUSES
                for n, quantity in enumerate(("1", "-2"))
            ]
            await stream.send("T1", events)
        await stream.until_read()


async def closed(desk: Desk, since: str) -> list[tuple[str, int, str, str]]:
    """Return the stored daily warehouse summaries from day `since` of March 2026 onwards."""
    partitions = [await desk.documents("warehouses", warehouse) for warehouse in WAREHOUSES]
    summaries = [each for documents in partitions for each in documents.get("closed-day", [])]
    found = sorted((each["warehouseDay"], each["movements"], each["came"], each["left"]) for each in summaries)
    return [each for each in found if each[0] > f"2026-03-{since}"]


def summaries(*days: str) -> list[tuple[str, int, str, str]]:
    """Return the expected daily warehouse summaries for the stock movements that `move` sends on these days."""
    return [(f"2026-03-{day}/{warehouse}", 2, "1", "2") for day in days for warehouse in WAREHOUSES]


async def test_next_run_continues_where_a_killed_run_stopped(desk: Desk) -> None:
    """The next run keeps the daily stock summaries that exist, and writes each missing one exactly once."""
    await move(desk, "01", "02", "03")
    await desk.hold_commits("south", drop=True, container="warehouses")
    await desk.host.run(CLOSE)
    await desk.until_held("south")
    assert await closed(desk, "01") == summaries("01")[:1]
    killed = await desk.kill_worker()
    await desk.release_all()
    await desk.host.wait_running(after=killed)
    await desk.host.run(CLOSE)

    async def all_closed() -> bool:
        return await closed(desk, "01") == summaries("01", "02", "03")

    await desk.until(all_closed)


async def test_two_instances_at_once_close_each_day_once(desk: Desk) -> None:
    """Both app instances try to write the same daily stock summaries, and only one commit succeeds for each day."""
    await move(desk, "04", "05")
    await desk.hold_commits("north", container="warehouses")
    async with FunctionsHost.running(ROOT, desk.stack.services.settings() | TIMER_DISABLED) as second:
        admin_url = f"{second.url}/admin/functions/{CLOSE}"
        async with aiohttp.ClientSession() as session, session.post(admin_url, json={"input": ""}) as response:
            assert response.status == 202
        await desk.host.run(CLOSE)
        await desk.until_held("north", 2)
        await desk.release_all()
        await desk.until_idle(second)
    assert await closed(desk, "04") == summaries("04", "05")
