"""Provides `contextlib.aclosing` for the library's clients, whose method is named `close`."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from shared.relay.connection import Closeable


@asynccontextmanager
async def closing[C: Closeable](client: C) -> AsyncIterator[C]:
    try:
        yield client
    finally:
        await client.close()
