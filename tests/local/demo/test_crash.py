"""Scenarios share kills."""

import asyncio
import io
from unittest.mock import AsyncMock

import pytest

from local.demo.crash import Kills, Trap, Turn
from local.demo.progress import Progress
from local.demo.standstill import Standstill
from local.demo.whole import together


async def test_a_kill_waits_for_the_trap_of_every_scenario_that_still_wants_one() -> None:
    stack, sprung = AsyncMock(), []
    kills = Kills(stack, Progress(io.StringIO()), [2, 1, 0])

    async def scenario(name: str, times: int, turn: Turn) -> None:
        async def spring() -> None:
            await asyncio.sleep(0)
            sprung.append((name, stack.host.kill_worker.await_count))

        for _ in range(times):
            await kills.join(Trap(name, spring, turn))

    await together(kills.run(), scenario("queue", 2, Turn.LAST), scenario("http", 1, Turn.QUIET))
    assert sprung == [("http", 0), ("queue", 0), ("queue", 1)]
    assert kills.count == stack.host.kill_worker.await_count == 2
    assert kills.finished.is_set()


async def test_a_trap_that_catches_nothing_fails_the_run_and_cancels_waiting_scenarios() -> None:
    stack = AsyncMock()
    kills = Kills(stack, Progress(io.StringIO()), [1])
    scenario = asyncio.create_task(kills.join(Trap("queue", AsyncMock(side_effect=Standstill))))
    with pytest.raises(Standstill):
        await together(kills.run(), scenario)
    assert scenario.cancelled()
    stack.host.kill_worker.assert_not_awaited()
