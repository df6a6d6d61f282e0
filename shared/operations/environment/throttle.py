"""Paces calls to Service Bus, and retries those that it throttles.

A Standard namespace has 1,000 credits a second, and each message that is sent, received or peeked takes one (Microsoft
Learn, "Throttling operations on Azure Service Bus").
"""

import asyncio
from collections.abc import Awaitable, Callable, Sized

from azure.servicebus.exceptions import ServiceBusServerBusyError

_CREDITS_PER_SECOND = 500
"""The rate limit for one CLI command, in Service Bus throttling credits (one per message).

This is half of a Standard namespace's 1,000 credits a second, which leaves the other half for the function app.
"""
_RETRY_DELAYS = (2.0, 2.0, 4.0, 8.0, 8.0)
"""The delays in seconds between retries.

A throttled client must wait at least two seconds. The total is short enough that message locks do not expire meanwhile.
"""
_TIMEOUT = 20.0
"""The timeout in seconds for one attempt."""


class Throttle:
    """A rate limiter that all Service Bus calls of one command share."""

    def __init__(self) -> None:
        self._paid_until = 0.0

    async def call[T](self, request: Callable[[], Awaitable[T]], *, sends: int = 0) -> T:
        """Make a request within the rate limit, and retry it if Service Bus is busy.

        Each message that the request sends (`sends`) or returns counts as one credit towards the limit.
        """
        now, delays = asyncio.get_running_loop().time, iter(_RETRY_DELAYS)
        while True:
            while (wait := self._paid_until - now()) > 0:  # noqa: ASYNC110 - other calls may extend the wait; recheck
                await asyncio.sleep(wait)
            started = now()
            try:
                async with asyncio.timeout(_TIMEOUT):
                    result = await request()
            except ServiceBusServerBusyError:
                if (delay := next(delays, None)) is None:
                    raise
                self._paid_until = max(self._paid_until, now() + delay)
            else:
                credits = sends + (len(result) if isinstance(result, Sized) else 0)
                self._paid_until = max(self._paid_until, started) + credits / _CREDITS_PER_SECOND
                return result
