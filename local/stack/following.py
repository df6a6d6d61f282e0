"""Shows a part's log in the terminal as it grows."""

import asyncio
import re
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path

POLL_SECONDS = 0.1
_CONTROL_CHARACTER = re.compile(r"[\x00-\x08\x0b-\x1f\x7f-\x9f]")


def show(text: str) -> None:
    """Print text that may quote a message, with control characters escaped."""
    print(_CONTROL_CHARACTER.sub(lambda found: f"\\x{ord(found[0]):02x}", text), flush=True)


@asynccontextmanager
async def following(log: Path, emit: Callable[[str], None] = show) -> AsyncIterator[None]:
    """Pass each complete line of `log` to `emit` until the block has ended."""
    pending = b""

    async def drain() -> None:
        nonlocal pending
        *lines, pending = (pending + await asyncio.to_thread(file.read)).split(b"\n")
        for line in lines:
            emit(line.decode(errors="replace").rstrip("\r"))

    async def poll() -> None:
        while not stopped.is_set():
            await drain()
            await asyncio.sleep(POLL_SECONDS)
        await drain()

    stopped = asyncio.Event()
    with await asyncio.to_thread(log.open, "rb") as file:
        polling = asyncio.create_task(poll())
        try:
            yield
        finally:
            stopped.set()
            await polling
