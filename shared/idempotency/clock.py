"""Time and waiting, as a port: the library never looks at a clock by itself, so tests decide what time it is."""

import asyncio
import time
from collections.abc import Coroutine
from datetime import UTC, datetime
from typing import Any, Protocol


class Clock(Protocol):
    """The library's source of time. Replace it in tests."""

    def now(self) -> datetime:
        """The current time, timezone-aware, in UTC."""
        ...

    def monotonic(self) -> float:
        """Monotonic seconds from an arbitrary start."""
        ...

    async def sleep(self, seconds: float) -> None:
        """Wait without blocking the event loop."""
        ...


class SystemClock:
    """The system clock."""

    def now(self) -> datetime:
        return datetime.now(UTC)

    def monotonic(self) -> float:
        return time.monotonic()

    async def sleep(self, seconds: float) -> None:
        await asyncio.sleep(seconds)


async def until_done(call: asyncio.Future[Any], pause: Coroutine[Any, Any, None]) -> None:
    """Wait until a call has ended or a pause of a clock is over, whichever comes first."""
    pausing = asyncio.ensure_future(pause)
    try:
        await asyncio.wait({call, pausing}, return_when=asyncio.FIRST_COMPLETED)
    finally:
        pausing.cancel()
