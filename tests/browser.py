"""A real browser, driven by its DevTools protocol."""

import asyncio
import itertools
import os
import shutil
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import aiohttp

CHROMIUM = shutil.which("chromium") or shutil.which("google-chrome")
_PATIENCE = 60.0
"""Seconds for a start, or for a page."""
_POLL = 0.05


@dataclass(slots=True)
class Browser:
    """One tab."""

    socket: aiohttp.ClientWebSocketResponse
    _numbers: Iterator[int] = field(default_factory=itertools.count)

    async def goes_to(self, address: str) -> None:
        """As typed into the address bar."""
        await self._call("Page.navigate", url=address)

    async def emulates(self, width: int, scheme: str = "light", height: int = 800) -> None:
        """A window of this size and colour scheme."""
        await self._call(
            "Emulation.setDeviceMetricsOverride", width=width, height=height, deviceScaleFactor=1, mobile=False
        )
        await self._call("Emulation.setEmulatedMedia", features=[{"name": "prefers-color-scheme", "value": scheme}])

    async def until(self, script: str) -> Any:
        """What an expression says of the page, once it says anything; pages may be loaded meanwhile."""
        async with asyncio.timeout(_PATIENCE):
            while not (said := await self._asks(script)):  # noqa: ASYNC110 - the page does not call
                await asyncio.sleep(_POLL)
        return said

    async def clicks(self, words: str) -> None:
        """On the link or button with these words, once it is there."""
        found = f"[...document.querySelectorAll('a, button')].find(each => each.textContent.includes({words!r}))"
        await self.until(f"(found => found && (found.click(), true))({found})")

    async def writes(self, name: str, text: str) -> None:
        """Into the field of this name, once it is there."""
        field = f"document.querySelector('[name={name}]:not([type=hidden])')"
        await self.until(f"(field => field && (field.value = {text!r}, true))({field})")

    async def _asks(self, script: str) -> Any:
        answer = await self._call("Runtime.evaluate", expression=script, returnByValue=True)
        return answer["result"].get("value") if "exceptionDetails" not in answer else None

    async def _call(self, method: str, **given: Any) -> dict[str, Any]:
        number = next(self._numbers)
        await self.socket.send_json({"id": number, "method": method, "params": given})
        while (told := await self.socket.receive_json(timeout=_PATIENCE)).get("id") != number:
            pass
        return told.get("result", {"exceptionDetails": told})


@asynccontextmanager
async def browser(profile: Path) -> AsyncIterator[Browser]:
    """Chromium with a profile of its own."""
    assert CHROMIUM
    options = ["--headless", "--remote-debugging-port=0", f"--user-data-dir={profile}", "--disable-dev-shm-usage"]
    if os.geteuid() == 0:
        options.append("--no-sandbox")  # it refuses to run as root with one
    quiet = {"stdout": asyncio.subprocess.DEVNULL, "stderr": asyncio.subprocess.DEVNULL}
    process = await asyncio.create_subprocess_exec(CHROMIUM, *options, "about:blank", **quiet)
    try:
        port = profile / "DevToolsActivePort"
        async with asyncio.timeout(_PATIENCE):
            while not (port.exists() and port.read_text()):  # noqa: ASYNC110 - nor does this file
                await asyncio.sleep(_POLL)
        async with aiohttp.ClientSession(f"http://127.0.0.1:{port.read_text().split()[0]}") as session:
            async with session.get("/json/list") as answer:
                [tab] = [each for each in await answer.json() if each["type"] == "page"]
            async with session.ws_connect(tab["webSocketDebuggerUrl"]) as socket:
                yield Browser(socket)
    finally:
        process.terminate()
        await process.wait()
