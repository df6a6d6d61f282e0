"""The output during a run: permanent lines, and one status line that says what the run is waiting for."""

import asyncio
import textwrap
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from typing import TextIO

from .waiting import cancel

TERMINAL_REFRESH_SECONDS = 0.5
LOG_REFRESH_SECONDS = 5.0
ERASE_LINE = "\r\x1b[K"
WIDTH = 79
"""A status line that wraps could not be overwritten."""


class Progress:
    """Overwrites the status line on a terminal. In a log, it adds that line every few seconds."""

    def __init__(self, stream: TextIO) -> None:
        self._stream = stream
        self._is_terminal = stream.isatty()
        self._erase = ERASE_LINE if self._is_terminal else ""

    def say(self, line: str) -> None:
        self._write(f"{line}\n")

    @asynccontextmanager
    async def showing(self, status: Callable[[], str]) -> AsyncIterator[None]:
        """Show the status during the block. It is not awaited, so that a service that hangs cannot silence it."""
        task = asyncio.create_task(self._refresh(status))
        try:
            yield
        finally:
            await cancel(task)
            self._write("")

    async def _refresh(self, status: Callable[[], str]) -> None:
        while True:
            await asyncio.sleep(TERMINAL_REFRESH_SECONDS if self._is_terminal else LOG_REFRESH_SECONDS)
            line = textwrap.shorten(status(), WIDTH, placeholder=" …")
            if self._is_terminal:
                self._write(line)
            else:
                self.say(line)

    def _write(self, text: str) -> None:
        print(self._erase + text, end="", file=self._stream, flush=True)


def counted(number: int, noun: str, plural_ending: str = "s") -> str:
    """`1 order`, `2 orders`."""
    return f"{number} {noun}{'' if number == 1 else plural_ending}"
