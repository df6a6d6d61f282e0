"""Controls a headless Chromium browser through the DevTools protocol."""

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
_TIMEOUT = 60.0
"""Seconds to wait for the browser to start, or for a condition on a page to become true."""
_POLL = 0.05
_KEYS = {"Tab": (9, ""), "Enter": (13, "\r"), " ": (32, " ")}
"""The code of each key, and the text that it types."""
_MAX_TAB_STOPS = 100
_FOCUSED = """(control => control.matches(':focus-visible') && (
    control.labels?.[0]?.textContent ?? control.ariaLabel ?? control.textContent
))(document.activeElement)"""


@dataclass(slots=True)
class Browser:
    """Controls one browser tab."""

    socket: aiohttp.ClientWebSocketResponse
    _numbers: Iterator[int] = field(default_factory=itertools.count)

    async def goes_to(self, address: str) -> None:
        """Start loading the URL `address` in the tab."""
        await self._call("Page.navigate", url=address)

    async def reloads(self) -> None:
        """Start loading the page again. If it is the response to a form, that form is submitted again."""
        await self._call("Page.reload")

    async def shows(self, words: str) -> None:
        """Wait for a page that has loaded completely, and whose text contains these words."""
        await self.until(f"document.readyState == 'complete' && document.body.innerText.includes({words!r})")

    async def reads(self, name: str) -> str:
        """Wait for the form field with this name to have a value, and return it."""
        return str(await self.until(f"document.querySelector('[name={name}]:not([type=hidden])').value"))

    async def emulates(self, width: int, scheme: str = "light", height: int = 800) -> None:
        """Emulate a window of this size and colour scheme."""
        await self._call(
            "Emulation.setDeviceMetricsOverride", width=width, height=height, deviceScaleFactor=1, mobile=False
        )
        await self._call("Emulation.setEmulatedMedia", features=[{"name": "prefers-color-scheme", "value": scheme}])

    async def until(self, script: str) -> Any:
        """Evaluate a JavaScript expression until its value is truthy, and return that value.

        Polling continues even if the browser loads another page in the meantime.
        """
        async with asyncio.timeout(_TIMEOUT):
            while not (result := await self._evaluate(script)):  # noqa: ASYNC110 - no event signals a change, so poll
                await asyncio.sleep(_POLL)
        return result

    async def clicks(self, words: str) -> None:
        """Wait for the link or button that contains these words, and click it."""
        found = f"[...document.querySelectorAll('a, button')].find(each => each.textContent.includes({words!r}))"
        await self.until(f"(found => found && (found.click(), true))({found})")

    async def writes(self, name: str, text: str) -> None:
        """Wait for the form field with this name, and set its value."""
        field = f"document.querySelector('[name={name}]:not([type=hidden])')"
        await self.until(f"(field => field && (field.value = {text!r}, true))({field})")

    async def presses(self, key: str) -> None:
        """Press and release Tab, Enter or the space bar."""
        code, text = _KEYS[key]
        await self._call("Input.dispatchKeyEvent", type="keyDown", key=key, windowsVirtualKeyCode=code, text=text)
        await self._call("Input.dispatchKeyEvent", type="keyUp", key=key, windowsVirtualKeyCode=code)

    async def types(self, text: str) -> None:
        """Type into the field that has the focus."""
        await self._call("Input.insertText", text=text)

    async def tabs_to(self, words: str) -> None:
        """Press Tab until the focus is visibly on a control whose label begins with these words."""
        for _ in range(_MAX_TAB_STOPS):
            await self.presses("Tab")
            if (await self._evaluate(_FOCUSED) or "").strip().startswith(words):
                return
        raise AssertionError(f"Tab does not reach {words!r}.")

    async def _evaluate(self, script: str) -> Any:
        response = await self._call("Runtime.evaluate", expression=script, returnByValue=True)
        return response["result"].get("value") if "exceptionDetails" not in response else None

    async def _call(self, method: str, **given: Any) -> dict[str, Any]:
        number = next(self._numbers)
        await self.socket.send_json({"id": number, "method": method, "params": given})
        while (reply := await self.socket.receive_json(timeout=_TIMEOUT)).get("id") != number:
            pass
        return reply.get("result", {"exceptionDetails": reply})


@asynccontextmanager
async def browser(profile: Path) -> AsyncIterator[Browser]:
    """Start headless Chromium with its own profile folder."""
    assert CHROMIUM
    options = ["--headless", "--remote-debugging-port=0", f"--user-data-dir={profile}", "--disable-dev-shm-usage"]
    if os.geteuid() == 0:
        options.append("--no-sandbox")  # Chromium's sandbox does not run as root
    quiet = {"stdout": asyncio.subprocess.DEVNULL, "stderr": asyncio.subprocess.DEVNULL}
    process = await asyncio.create_subprocess_exec(CHROMIUM, *options, "about:blank", **quiet)
    try:
        port = profile / "DevToolsActivePort"
        async with asyncio.timeout(_TIMEOUT):
            while not (port.exists() and port.read_text()):  # noqa: ASYNC110 - poll until Chromium writes the file
                await asyncio.sleep(_POLL)
        async with aiohttp.ClientSession(f"http://127.0.0.1:{port.read_text().split()[0]}") as session:
            async with session.get("/json/list") as response:
                [tab] = [each for each in await response.json() if each["type"] == "page"]
            async with session.ws_connect(tab["webSocketDebuggerUrl"]) as socket:
                yield Browser(socket)
    finally:
        process.terminate()
        await process.wait()
