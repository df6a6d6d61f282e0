"""Manages a broker connection: opens it on first use, keeps it open, and reopens it after a failure."""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Protocol

from ..idempotency import TransientFailure
from .sender import SendingRefused

_REQUEST_SECONDS = 15.0
"""The timeout for one request to the broker, including the time to connect.

Within an Azure region, connecting takes a second or two and a send takes milliseconds. The change feed function that
sends outbox messages retries for 30 s, so this value leaves time for a second attempt.
"""
_CLOSE_SECONDS = 2.0
"""The timeout for closing a client, which takes the SDKs up to 1.3 s."""


class Closeable(Protocol):
    async def close(self) -> None: ...


class Connection[C: Closeable]:
    """Wraps an SDK client and runs one request at a time, because the clients do not support concurrent requests."""

    def __init__(self, connect: Callable[[], C], failure_of: Callable[[Exception], Exception | None]) -> None:
        """`connect` creates a client, which connects on first use.

        `failure_of` converts an SDK exception to the exception to raise instead. If it returns None, because the error
        is not a broker failure, the original exception is raised.
        """
        self._connect = connect
        self._failure_of = failure_of
        self._client: C | None = None
        self._lock = asyncio.Lock()

    async def request[R](self, ask: Callable[[C], Awaitable[R]]) -> R:
        """Call `ask` with the client and return its result. Broker errors are converted to the library's exceptions.

        Brokers close a connection that has been idle for some minutes, and the SDKs only notice on the next request. So
        a request that fails on a reused connection is retried once on a new one, unless the broker asked for a delay.
        """
        async with self._lock:
            if self._client:
                try:
                    return await self._attempt(self._client, ask)
                except TransientFailure as failure:
                    if failure.retry_after:
                        raise
                except SendingRefused:
                    pass
            self._client = self._connect()
            return await self._attempt(self._client, ask)

    async def close(self) -> None:
        """Close the connection. The next request opens a new one."""
        async with self._lock:
            await self._disconnect()

    async def _attempt[R](self, client: C, ask: Callable[[C], Awaitable[R]]) -> R:
        try:
            async with asyncio.timeout(_REQUEST_SECONDS):
                return await ask(client)
        # Catch cancellation too: like a failed request, it leaves the connection in an unknown state.
        except BaseException as error:
            await self._disconnect()
            if isinstance(error, Exception) and (failure := self._failure_of(error)):
                raise failure from error
            raise

    async def _disconnect(self) -> None:
        client, self._client = self._client, None
        if client:
            with suppress(Exception):  # the client is discarded even if closing fails
                async with asyncio.timeout(_CLOSE_SECONDS):
                    await client.close()
