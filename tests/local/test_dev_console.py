"""The console keeps its address while `dev` replaces its process."""

import asyncio
import sys
from urllib.parse import urlsplit

import pytest

from local.dev.console import Console
from local.dev.plan import Options

SERVER = """
import os, socket
with open("starts", "a") as starts:
    starts.write("x")
assert not os.path.exists("broken")
with socket.create_server(("127.0.0.1", 0)) as server:
    print("console ready on port", server.getsockname()[1])
    while True:
        connection, _ = server.accept()
        connection.sendall(b"%d\\n" % os.getpid())
        connection.sendall(connection.makefile("rb").readline())
        connection.close()
"""


@pytest.fixture
async def console(tmp_path, monkeypatch):
    monkeypatch.setattr("local.dev.console._DRAIN_SECONDS", 600)
    command = (sys.executable, "-c", SERVER)
    options = Options(app=tmp_path, settings_file=tmp_path / "settings.json", describe=(), console=command, settings={})
    async with Console(options) as console:
        await console.restart()
        yield console


def connect(console):
    return asyncio.open_connection("127.0.0.1", urlsplit(console.url).port)


async def answering_process(console, connection=None):
    reader, writer = connection or await connect(console)
    writer.write(b"request\n")
    process, response = (await asyncio.wait_for(reader.read(), 120)).split()
    writer.close()
    assert response == b"request"
    return int(process)


async def test_a_replaced_console_finishes_its_request_while_new_ones_reach_the_next(console):
    reader, writer = await connect(console)
    writer.write(b"early, ")
    first = int(await reader.readline())
    idle = await connect(console)

    console.outdate()

    assert await answering_process(console, idle) != first
    writer.write(b"late\n")
    assert await asyncio.wait_for(reader.read(), 120) == b"early, late\n"
    writer.close()


async def test_any_number_of_reloads_and_requests_start_one_console(console, tmp_path):
    first = await answering_process(console)
    for _ in range(3):
        console.outdate()

    later = await asyncio.gather(*(answering_process(console) for _ in range(3)))

    assert len({first, *later}) == 2
    assert first not in later
    assert (tmp_path / "starts").read_text() == "xx"


async def test_the_last_console_stays_if_the_next_cannot_start(console, tmp_path):
    first = await answering_process(console)
    (tmp_path / "broken").touch()

    console.outdate()

    assert [await answering_process(console) for _ in range(2)] == [first, first]
    assert (tmp_path / "starts").read_text() == "xx"
