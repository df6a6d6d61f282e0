"""Tests when the demo moves the broker's clock to bring released messages back."""

import asyncio
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from local.demo import backlog


@pytest.mark.parametrize(("in_flight", "locked", "moves"), [(0, 1, True), (1, 1, False), (0, 0, False)])
async def test_the_clock_moves_only_if_a_message_is_locked_while_the_app_is_idle(
    in_flight: int, locked: int, moves: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(backlog, "LONGEST_POLL_SECONDS", 0)
    stage = AsyncMock(topology=SimpleNamespace(lock_seconds=60))
    stage.stack.host.status.side_effect = [*[SimpleNamespace(in_flight=in_flight)] * 2, asyncio.CancelledError]
    stage.stack.service_bus.statistics.return_value = {"payments": SimpleNamespace(locked=locked)}
    with pytest.raises(asyncio.CancelledError):
        await backlog.return_released(stage)
    assert stage.stack.service_bus.advance_clock.await_count == moves
