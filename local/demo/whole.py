"""Work that makes sense only while every part runs: a part that ends is named, not what its absence does to others."""

import asyncio
from collections.abc import Awaitable, Coroutine
from typing import Any, Protocol

from local.stack import PartFailed

NOTICE_SECONDS = 3.0
"""A connection breaks a moment before the system tells that the process behind it has ended."""


class Whole(Protocol):
    """What a stack says of its parts."""

    async def failure(self) -> PartFailed:
        """Wait until any part ends by itself; answer the error that says which."""
        ...


async def while_whole[T](parts: Whole, work: Coroutine[Any, Any, T]) -> T:
    """What the work answers. Raises PartFailed as soon as a part ends by itself, else what the work raises."""
    working = asyncio.create_task(work)
    watching = asyncio.create_task(parts.failure())
    try:
        await asyncio.wait((working, watching), return_when=asyncio.FIRST_COMPLETED)
        if working.done() and working.exception() is not None:
            await asyncio.wait((watching,), timeout=NOTICE_SECONDS)
        if watching.done():
            raise watching.result() from (working.exception() if working.done() else None)
        return working.result()
    finally:
        for task in (working, watching):
            task.cancel()
        await asyncio.gather(working, watching, return_exceptions=True)


async def together[T](*work: Awaitable[T]) -> list[T]:
    """Like `asyncio.gather`, but the first failure cancels the rest before it is raised."""
    tasks = [asyncio.ensure_future(each) for each in work]
    try:
        return await asyncio.gather(*tasks)
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
