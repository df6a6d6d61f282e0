"""What `breakpoint()` does without a debugger, and the clock that a debugger stops."""

import asyncio
import socket

import aiohttp
import pytest

from local.dev.debug_port import debug_port
from local.host.errors import HostError
from local.host.host import FunctionsHost
from local.host.worker.debugging.stoppable_clock import StoppableClock

APP = """
import pdb
import azure.functions as func
app = func.FunctionApp()

@app.route("ping")
def ping(req):
    breakpoint()
    pdb.set_trace()
    return "pong"
"""


@pytest.fixture
def folder(tmp_path):
    (tmp_path / "host.json").write_text('{"version": "2.0"}')
    (tmp_path / "function_app.py").write_text(APP)
    return tmp_path


async def test_without_debug_each_breakpoint_prints_one_hint_and_continues(folder, capfd):
    async with FunctionsHost.running(folder) as host, aiohttp.ClientSession() as client:
        for _ in range(2):
            async with client.get(f"{host.url}/api/ping") as response:
                assert await response.text() == "pong"
    hints = [line for line in capfd.readouterr().err.splitlines() if "dev --debug" in line]
    assert [hint.split()[4] for hint in hints] == ["function_app.py:8.", "function_app.py:9."]


async def test_a_port_in_use_is_named_by_dev_and_by_a_later_worker(folder):
    with socket.create_server(("127.0.0.1", 0)) as taken:
        port = taken.getsockname()[1]
        with pytest.raises(HostError, match=f"port {port} is in use.*--free-ports"):
            debug_port(port)
        host = FunctionsHost(folder, debug_port=port)
        try:
            with pytest.raises(HostError, match=f"port {port} is in use"):
                await asyncio.wait_for(host.start(), 120)
        finally:
            await host.stop()


def test_the_clock_stands_still_until_the_last_thread_continues_and_remembers_recent_stops():
    real = [100]
    clock = StoppableClock(lambda: real[0])
    with clock.stopped():
        with clock.stopped():
            real[0] += 20
        real[0] += 40
        assert (clock.monotonic(), clock.stopped_during_last(0)) == (100, 60)
    real[0] += 5
    assert (clock.monotonic(), clock.stopped_during_last(5), clock.stopped_during_last(4)) == (105, 60, 0)
