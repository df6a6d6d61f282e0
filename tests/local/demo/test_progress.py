import asyncio
import io
from contextlib import asynccontextmanager
from itertools import pairwise
from unittest.mock import AsyncMock, Mock

import pytest

from local.demo import run
from local.demo.parameters import Parameters
from local.demo.progress import ERASE_LINE, LOG_REFRESH_SECONDS, TERMINAL_REFRESH_SECONDS, Progress, counted
from tests.support.effect_bench import virtual_time


class Screen(io.StringIO):
    """Keeps the virtual time at which each line appeared."""

    def __init__(self, *, is_terminal):
        super().__init__()
        self.isatty = lambda: is_terminal
        self.lines = []

    def write(self, text):
        if line := text.removeprefix(ERASE_LINE).rstrip():
            self.lines.append((asyncio.get_running_loop().time(), line))
        return super().write(text)


@pytest.mark.parametrize(
    ("is_terminal", "expected"),
    [
        (False, "1 sent\n1 sent\n2 sent\nkilled\n"),
        (True, ERASE_LINE.join(["", "1 sent", "1 sent", "2 sent", "killed\n", ""])),
    ],
)
@virtual_time
async def test_a_terminal_overwrites_the_status_and_a_log_repeats_it(is_terminal, expected):
    screen = Screen(is_terminal=is_terminal)
    output = Progress(screen)

    async with output.showing(iter(["1 sent", "1 sent", "2 sent"]).__next__):
        await asyncio.sleep(3.5 * (TERMINAL_REFRESH_SECONDS if is_terminal else LOG_REFRESH_SECONDS))
        output.say("killed")

    assert screen.getvalue() == expected


def taking(seconds, result=None):
    async def wait(*_):
        await asyncio.sleep(seconds)
        return result

    return wait


@asynccontextmanager
async def slow_stack(*, prepare, **_):
    await asyncio.sleep(30)
    await prepare(Mock())
    await asyncio.sleep(30)
    yield Mock(failure=asyncio.Event().wait)
    await asyncio.sleep(30)


@pytest.mark.parametrize("is_terminal", [False, True])
@virtual_time
async def test_no_phase_is_silent_for_ten_seconds_and_each_says_what_it_waits_for(is_terminal, tmp_path, monkeypatch):
    """Each phase takes half a minute, the brokers answer late, and billing outlasts the sample's stack."""
    context = Mock(handled=taking(100, 0), until_drained=taking(30), expire_idle_locks=AsyncMock())
    context.kills.run = AsyncMock()
    monkeypatch.setattr(run, "Context", Mock(return_value=context))
    monkeypatch.setattr(run.Stack, "running", slow_stack)
    monkeypatch.setattr(run, "cosmos_client", lambda _: AsyncMock(__aenter__=AsyncMock(return_value=Mock())))
    monkeypatch.setattr(run, "Bus", lambda *_: AsyncMock())
    monkeypatch.setattr(run.telemetry, "read_metrics", AsyncMock())
    for phase in ("require_whole_shop", "until_idle", "read_evidence", "_operator_status"):
        monkeypatch.setattr(run, phase, taking(30))

    demo = run.Demo(Parameters(), tmp_path, verbose=True)
    screen = Screen(is_terminal=is_terminal)
    demo.progress = Progress(screen)
    demo.report = lambda _: demo.progress.say("Finished")
    for scenario in demo.scenarios:
        scenario.run = taking({"billing": 602.1, "prices": 62.2}.get(scenario.ledger_key, 30))

    started = asyncio.get_running_loop().time()
    await demo.run()

    times = [started, *(time for time, _ in screen.lines)]
    assert max(later - earlier for earlier, later in pairwise(times)) < 10

    statuses = [line for _, line in screen.lines if "Waiting for" in line]
    assert max(map(len, statuses)) < 80
    assert list(dict.fromkeys(line.partition("Waiting for ")[2] for line in statuses)) == [
        "function_app.py",
        "the services to start",
        "the app to start",
        "Orders and 8 more",
        "Prices and 1 more",
        "the last messages",
        "the results",
        "the command `status`",
        "the services to stop",
        "Billing",
    ]
    assert " 0/11 scenarios" in statuses[0]
    assert " 10/11 scenarios" in statuses[-1]


def test_only_one_is_singular():
    assert [counted(0, "kill"), counted(1, "crash", "es"), counted(2, "crash", "es")] == [
        "0 kills",
        "1 crash",
        "2 crashes",
    ]
