"""Waits for what other processes do."""

import asyncio
import time
from collections.abc import Awaitable, Callable

_POLL_SECONDS = 0.02
_SLOW_POLL_SECONDS = 0.2


async def eventually[T](probe: Callable[[], Awaitable[T] | T], seconds: float = 20) -> T:
    """Call `probe` until it returns a true value, and return that value."""
    async with asyncio.timeout(seconds):
        while True:
            value = probe()
            value = await value if isinstance(value, Awaitable) else value
            if value:
                return value
            await asyncio.sleep(_POLL_SECONDS)


async def eventually_equal[T](probe: Callable[[], Awaitable[T]], expected: T, seconds: float = 120) -> None:
    """Call `probe` until it returns `expected`. The failure shows the last value."""
    deadline = time.monotonic() + seconds
    while True:
        value = await probe()
        if value == expected:
            return
        assert time.monotonic() < deadline, f"Expected {expected!r}, but the last value was {value!r}."
        await asyncio.sleep(_SLOW_POLL_SECONDS)


def wait_until[T](probe: Callable[[], T], seconds: float = 120) -> T:
    """Do what `eventually` does, in a test that has no event loop."""
    deadline = time.monotonic() + seconds
    while True:
        value = probe()
        if value:
            return value
        assert time.monotonic() < deadline, f"The condition did not hold within {seconds} seconds."
        time.sleep(_SLOW_POLL_SECONDS)


async def invoked(host, sending: Awaitable[object], seconds: float = 20) -> None:
    """Send a message, and return when the host invokes the function, before tasks created with the invocation run."""
    async with asyncio.timeout(seconds):
        sent = asyncio.ensure_future(sending)
        while not host.in_flight:
            if sent.done():
                sent.result()
            await asyncio.sleep(0)
