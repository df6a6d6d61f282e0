"""Counts the round trips that a new instance makes one after another, up to the end of its first message.

The argument is the app's module. Requests are sent in rounds, and no response is returned until its whole round has
been answered. A request that needs a response therefore always falls into a later round, at any speed of the machine.
"""

import asyncio
import os
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from importlib import import_module
from typing import Any
from unittest.mock import patch

import azure.functions as func
from azure.core.pipeline.transport import AioHttpTransport

from .instance import deliver

_TURNS_TO_JOIN = 100
"""A round stays open for this many turns of the event loop, so that every task that is ready can join it."""


class Rounds:
    """Groups concurrent requests into rounds, and counts the rounds."""

    def __init__(self) -> None:
        self.count = 0
        self._unanswered = 0
        self._answered = asyncio.Event()

    @asynccontextmanager
    async def request(self) -> AsyncIterator[None]:
        if not self._unanswered:
            self.count += 1
            self._answered = asyncio.Event()
        self._unanswered += 1

        try:
            for _ in range(_TURNS_TO_JOIN):
                await asyncio.sleep(0)
            yield
        finally:
            self._unanswered -= 1
            if not self._unanswered:
                self._answered.set()

        await self._answered.wait()


async def round_trips(app: func.FunctionApp) -> int:
    """Pass the app one new message, and return the number of round trips that it makes in a row."""
    rounds = Rounds()
    send = AioHttpTransport.send

    async def send_in_a_round(*arguments: Any, **options: Any) -> Any:
        async with rounds.request():
            return await send(*arguments, **options)

    with patch.object(AioHttpTransport, "send", send_in_a_round):
        await deliver(app)
    return rounds.count


async def main(app_module: str) -> None:
    print(await round_trips(import_module(app_module).app), flush=True)
    os._exit(0)  # A worker keeps its clients open.


if __name__ == "__main__":
    asyncio.run(main(sys.argv[1]))
