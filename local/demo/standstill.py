"""Waits until there is nothing left to do, and tells when that will not come."""

import asyncio
from collections.abc import Awaitable, Callable

STANDSTILL_SECONDS = 30.0
"""When for so long nothing was done while something waits, nothing will be."""

POLL_SECONDS = 0.1
"""How soon it is looked again at first."""
POLL_SHARE = 0.05
"""Of the time waited so far: a twentieth more is hardly noticed, and a look costs every part some work."""
LONGEST_POLL_SECONDS = 0.5


class Standstill(Exception):
    """The run does not come to its end by itself."""


async def until[S](look: Callable[[], Awaitable[S]], done: Callable[[S], bool]) -> None:
    """Wait until what `look` answers is done, twice in a row: what is on its way between two parts is in no count.

    Raises Standstill when the answer is equal for too long, and what `look` raises.
    """
    clock = asyncio.get_running_loop().time
    began = clock()
    seen, moved_at = None, began
    while True:
        now = await look()
        if now != seen:
            seen, moved_at = now, clock()
        elif done(now):
            return
        elif clock() - moved_at > STANDSTILL_SECONDS:
            raise Standstill(f"No progress for {STANDSTILL_SECONDS:.0f} s: {now}")
        await asyncio.sleep(min(max(POLL_SECONDS, POLL_SHARE * (clock() - began)), LONGEST_POLL_SECONDS))
