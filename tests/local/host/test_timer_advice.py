"""Runs the command that `send` prints for a timer under `dev --no-host`. The local host stands in for Core Tools."""

import asyncio
from pathlib import Path

import pytest

from shared.operations.dev.timers import Timer, TimerRuns
from shared.operations.errors import InvalidRequest
from tests.support.proxy import refusing_proxy, without_proxy_variables

from .timer_stage import staged_timers


async def test_the_printed_command_fires_the_timer(storage: str, tmp_path: Path) -> None:
    (without_host := tmp_path / "settings.json").write_text("{}")
    with pytest.raises(InvalidRequest) as refused:
        TimerRuns(without_host, Timer("hourly"), None)
    command = str(refused.value).partition(": ")[2]
    assert "http://127.0.0.1:7071/" in command

    async with staged_timers(storage, tmp_path) as stage:
        await stage.first_status("hourly")
        command = command.replace("http://127.0.0.1:7071", stage.host.url)
        with refusing_proxy() as (url, requests):
            curl = await asyncio.create_subprocess_shell(command, env=without_proxy_variables() | {"http_proxy": url})
            assert await curl.wait() == 0
        assert requests == []
        await stage.sees("hourly", 1)
