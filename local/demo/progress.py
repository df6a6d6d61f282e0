"""The output during a run: permanent lines, and one status line."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from typing import TextIO

from .waiting import cancel

TERMINAL_REFRESH_SECONDS = 0.5
LOG_REFRESH_SECONDS = 5.0
ERASE_LINE = "\r\x1b[K"


class Progress:
    """Overwrites the status line on a terminal. In a log, it adds a line whenever the status has changed."""

    def __init__(self, stream: TextIO) -> None:
        self._stream = stream
        self._is_terminal = stream.isatty()
        self._erase = ERASE_LINE if self._is_terminal else ""

    def say(self, line: str) -> None:
        self.write(f"{self._erase}{line}\n")

    def write(self, text: str) -> None:
        print(text, end="", file=self._stream, flush=True)

    @asynccontextmanager
    async def showing(self, status: Callable[[], Awaitable[str]]) -> AsyncIterator[None]:
        task = asyncio.create_task(self._refresh(status))
        try:
            yield
        finally:
            await cancel(task)
            self.write(self._erase)

    async def _refresh(self, status: Callable[[], Awaitable[str]]) -> None:
        previous = ""
        while True:
            await asyncio.sleep(TERMINAL_REFRESH_SECONDS if self._is_terminal else LOG_REFRESH_SECONDS)
            line = await status()
            if self._is_terminal:
                self.write(ERASE_LINE + line)
            elif line != previous:
                self.say(line)
            previous = line


def counted(number: int, noun: str, plural_ending: str = "s") -> str:
    """`1 order`, `2 orders`."""
    return f"{number} {noun}{'' if number == 1 else plural_ending}"
