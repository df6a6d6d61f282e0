"""A console that `dev` does not restart never judges by code that has changed since it was imported."""

import asyncio
import json
import os
import sys
from contextlib import asynccontextmanager
from pathlib import Path

import aiohttp
import pytest
from azure.servicebus import ServiceBusMessage
from yarl import URL

from shared.console.loaded_code import LoadedCode
from shared.operations.status.report import LISTS
from tests.support.console import console_for
from tests.support.forms import Page

SOURCE = """
from shared.app import IdempotentApp
from shared.idempotency import UnitOfWork

from models import Booking

app = IdempotentApp(database="hotel")
rooms = app.container("rooms", partition_key="/room")

@app.on_queue("bookings", container=rooms, partition="room")
async def book(message: Booking, work: UnitOfWork) -> None: ...
"""
MODELS = """
from pydantic import BaseModel

class Booking(BaseModel):
    room: str
    nights: int
"""


class Tab:
    def __init__(self, session, root):
        self._session, self._root = session, root
        self.address = None
        """Where the last form has led."""

    async def get(self, path):
        async with self._session.get(self._root.join(URL(path))) as response:
            return response.status, await response.text()

    async def submit(self, page, words, **entered):
        form, button = Page(page).button(words)
        address = self._root.join(URL(form.address_of(button)))
        body, origin = form.body_of(form.request_of(button, entered)), {"Origin": str(self._root.origin())}
        async with self._session.post(address, data=body, headers=origin) as response:
            self.address = response.url
            return response.status, await response.text()


@asynccontextmanager
async def console_process(folder):
    command = ["-B", "-m", "shared.cli", "--settings", "settings.json", "console"]
    environment = os.environ | {"PYTHONPATH": str(Path(__file__).parents[2])}
    process = await asyncio.create_subprocess_exec(
        sys.executable, *command, cwd=folder, env=environment, stdout=asyncio.subprocess.PIPE
    )
    try:
        async with asyncio.timeout(120):
            await process.stdout.readuntil(b"Open  ")
            link = URL((await process.stdout.readline()).decode().strip())

        async with aiohttp.ClientSession(cookie_jar=aiohttp.CookieJar(unsafe=True)) as session:
            async with session.get(link) as response:
                root = link.join(URL(response.headers["Refresh"].partition("url=")[2]))
            yield Tab(session, root)
    finally:
        process.terminate()
        await process.wait()


async def test_a_console_says_that_the_code_has_changed_and_a_new_one_resubmits(hotel, tmp_path):
    (tmp_path / "function_app.py").write_text(SOURCE)
    (tmp_path / "models.py").write_text(MODELS)
    (tmp_path / "settings.json").write_text(json.dumps({"Values": hotel.cli.settings}))
    await hotel.dead_letter(ServiceBusMessage('{"room": "1", "nights": "two"}', message_id="m"))

    async with console_process(tmp_path) as tab:
        _, listing = await tab.get("dead-letters")
        assert "1 skipped" in (await tab.submit(listing, "Resubmit all"))[1]
        _, discarding = await tab.submit(listing, "Discard all")
        preview_address = tab.address

        (tmp_path / "models.py").write_text(MODELS.replace("int", "str"))
        answers = [
            await tab.submit(listing, "Resubmit all"),
            await tab.submit(discarding, "Confirm", why="It cannot be read."),
            await tab.get(""),
            await tab.get(preview_address),
        ]
        assert [(status, "has changed" in page, "models.py" in page) for status, page in answers] == [
            (409, True, True)
        ] * 4
        assert (await tab.get("style.css"))[0] == 200

    async with console_process(tmp_path) as tab:
        _, preview = await tab.submit((await tab.get("dead-letters"))[1], "Resubmit all")
        assert "1 resubmitted" in (await tab.submit(preview, "Confirm", why="The model accepts it."))[1]

        (tmp_path / "models.py").write_text(MODELS)
        assert "1 resubmitted" in (await tab.get(tab.address))[1]


@pytest.fixture
def imported(tmp_path, monkeypatch):
    def load(name):
        file = tmp_path / f"{name}.py"
        file.write_text("LIMIT = 1")
        monkeypatch.setitem(sys.modules, name, type(sys)(name))
        sys.modules[name].__file__ = str(file)
        return file

    return load


def test_only_other_content_is_a_change(tmp_path, imported):
    file = imported("limits")
    code = LoadedCode(tmp_path)
    assert code.changed_files() == []

    for seconds, text, expected in ((1, "LIMIT = 1", []), (2, "LIMIT = 2", [str(file)]), (3, "LIMIT = 1", [])):
        file.write_text(text)
        os.utime(file, (seconds, seconds))
        assert code.changed_files() == expected


def test_a_file_that_is_not_imported_is_no_change(tmp_path):
    code = LoadedCode(tmp_path)
    code.changed_files()
    (tmp_path / "test_limits.py").write_text("LIMIT = 2")
    assert code.changed_files() == []


def test_a_removed_module_and_a_new_topology_are_changes(tmp_path, imported):
    file = imported("limits")
    code = LoadedCode(tmp_path)
    code.changed_files()

    file.unlink()
    (tmp_path / "topology.json").write_text("{}")

    assert code.changed_files() == [str(file), str(tmp_path / "topology.json")]


async def test_a_module_that_a_page_has_imported_is_watched_from_then_on(hotel, tmp_path, imported, monkeypatch):
    files = []

    async def importing(_):
        files.append(imported("parsers"))
        return []

    monkeypatch.setitem(LISTS, "sessions", importing)
    async with console_for(hotel.services, code=LoadedCode(tmp_path)) as console:
        await console.get("/sessions")
        files[0].write_text("LIMIT = 20")
        assert "parsers.py" in await console.get("/sessions", 409)
