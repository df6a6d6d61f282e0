"""Scenarios share kills."""

import asyncio
import io
from unittest.mock import AsyncMock

import pytest

from local.demo.kills import Kills, Phase
from local.demo.parameters import Parameters
from local.demo.progress import Progress
from local.demo.scenarios import plan_scenarios
from local.demo.waiting import Stalled, together


async def test_a_kill_waits_for_the_hold_of_every_scenario_that_still_wants_one() -> None:
    stack, prepared = AsyncMock(), []
    kills = Kills(stack, Progress(io.StringIO()), [2, 1, 0])

    async def scenario(name: str, times: int, phase: Phase) -> None:
        async def prepare() -> None:
            await asyncio.sleep(0)
            prepared.append((name, stack.host.kill_worker.await_count))

        for _ in range(times):
            await kills.join(name, prepare, phase)

    await together(kills.run(), scenario("queue", 2, Phase.LAST), scenario("http", 1, Phase.QUIET))
    assert prepared == [("http", 0), ("queue", 0), ("queue", 1)]
    assert kills.count == stack.host.kill_worker.await_count == 2
    assert kills.finished.is_set()


async def test_a_hold_that_catches_nothing_fails_the_run_and_cancels_waiting_scenarios() -> None:
    stack = AsyncMock()
    kills = Kills(stack, Progress(io.StringIO()), [1])
    scenario = asyncio.create_task(kills.join("queue", AsyncMock(side_effect=Stalled)))
    with pytest.raises(Stalled):
        await together(kills.run(), scenario)
    assert scenario.cancelled()
    stack.host.kill_worker.assert_not_awaited()


async def test_the_relay_is_not_killed_while_only_a_subscribers_commit_is_held() -> None:
    [outbox] = [scenario for scenario in plan_scenarios(Parameters()) if scenario.ledger_key == "outbox"]
    subscriber = {"container": "orders", "partition_key": [outbox.order_in_kill.id], "fields": ["id", "marker"]}
    relay = subscriber | {"fields": ["id", "sentAt"]}
    context = AsyncMock()
    context.stack.cosmos.holds.side_effect = [[subscriber], [subscriber, relay]]

    await outbox._hold_mark(context)

    assert context.stack.cosmos.holds.await_count == 2
