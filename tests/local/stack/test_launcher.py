"""Starting parts: ready when they say so, and errors that tell a person what to do."""

import asyncio
import socket
import sys
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path

import aiohttp
import pytest

from local.stack import PartFailed
from local.stack import part as part_module
from local.stack.launcher import Launcher, module, restart_on_port
from local.stack.part import PortTaken

SAYS_READY = "print('ready on', 4711, flush=True); import time; time.sleep(600)"


@asynccontextmanager
async def launching(logs: Path) -> AsyncIterator[Launcher]:
    """A launcher whose parts end with the block."""
    async with AsyncExitStack() as exits:
        yield Launcher(exits, await exits.enter_async_context(aiohttp.ClientSession()), logs)


def python(program: str) -> list[str]:
    """A command line that runs this program."""
    return [sys.executable, "-c", program]


async def test_a_part_is_ready_when_it_says_where_it_listens(tmp_path: Path) -> None:
    """The ports it tells are those that count, not those asked for."""
    async with launching(tmp_path) as launcher:
        assert await launcher.launch("clock", python(SAYS_READY), r"ready on (\d+)", [0]) == [4711]


async def test_a_part_that_fails_is_quoted(tmp_path: Path) -> None:
    """Whoever reads the error need not look for the log."""
    async with launching(tmp_path) as launcher:
        with pytest.raises(PartFailed, match=r"(?s)clock ended with exit code 3 .*the spring is broken"):
            await launcher.launch("clock", python("print('the spring is broken'); exit(3)"), "ready", [])


async def test_a_log_that_cannot_be_written_is_told(tmp_path: Path) -> None:
    """A checkout can be read-only."""
    (tmp_path / "file").touch()
    async with launching(tmp_path / "file" / "logs") as launcher:
        with pytest.raises(PartFailed, match=r"clock cannot be started: .*logs'"):
            await launcher.launch("clock", python(SAYS_READY), "ready", [])


async def test_a_part_that_stays_silent_is_given_up(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Waiting has an end."""
    monkeypatch.setattr(part_module, "START_SECONDS", 0.3)
    async with launching(tmp_path) as launcher:
        with pytest.raises(PartFailed, match="not ready within"):
            await launcher.launch("clock", python("import time; time.sleep(600)"), "ready", [])


async def test_a_taken_port_is_named(tmp_path: Path) -> None:
    """The commonest reason for a part not to start, said before it is tried, with two ways out."""
    with socket.create_server(("127.0.0.1", 0)) as other:
        port = other.getsockname()[1]
        async with launching(tmp_path) as launcher:
            with pytest.raises(PartFailed, match=f"clock needs port {port}, .* Stop that program, .*--free-ports"):
                await launcher.launch("clock", python(SAYS_READY), "ready", [port])


async def test_a_part_that_ends_later_is_noticed(tmp_path: Path) -> None:
    """A stack that has lost a part must not look as if it ran."""
    program = "print('ready', flush=True); import time; time.sleep(0.2); print('no more'); exit(4)"
    async with launching(tmp_path) as launcher:
        await launcher.launch("clock", python(program), "ready", [])
        async with asyncio.timeout(20):
            assert "ended by itself with exit code 4" in str(await launcher.parts[0].ended())


@pytest.mark.parametrize("name", ["host", "cosmos"])
async def test_a_port_that_is_taken_after_the_launchers_check_is_recognised(tmp_path, name):
    options = ["--no-settings-file"] if name == "host" else []
    with socket.create_server(("127.0.0.1", 0)) as other:
        command = module(f"local.{name}", "--port", str(other.getsockname()[1]), *options)
        async with launching(tmp_path) as launcher:
            with pytest.raises(PortTaken):
                await launcher.launch(name, command, "ready http", [])


@pytest.mark.parametrize(
    ("failure", "configured", "expected"),
    [(PortTaken, 0, [4711, 0]), (PortTaken, 4711, [4711, 4711]), (PartFailed, 0, [4711])],
)
async def test_a_part_moves_only_from_a_free_port_that_was_taken(failure, configured, expected):
    tried = []

    async def start(port):
        tried.append(port)
        raise failure("address already in use")

    with pytest.raises(failure):
        await restart_on_port(start, 4711, configured)
    assert tried == expected


async def test_a_part_that_does_not_stop_is_named(tmp_path, monkeypatch):
    async with launching(tmp_path) as launcher:
        await launcher.launch("clock", python(SAYS_READY), "ready", [])
        with monkeypatch.context() as patch:
            patch.setattr(part_module, "STOP_SECONDS", 0)
            with pytest.raises(PartFailed, match="clock did not stop"):
                await launcher.stop("clock")
