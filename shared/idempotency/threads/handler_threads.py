"""Limits how many threads of a consumer run at once, and looks after those that outlive their handler's run."""

import asyncio
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from ..documents.unit_of_work import UnitOfWork
from ..errors import Contended
from ..state.pending_message import PendingMessage
from .handler_thread import HandlerThread, WaitForThread


class HandlerThreads:
    """Serves one consumer on one event loop. Each consumer has its own places, so a slow one delays no other."""

    def __init__(self, size: int) -> None:
        self.in_use = 0
        self._places = asyncio.Semaphore(size)
        self._wait: WaitForThread | None = None
        self._abandoned: dict[asyncio.Task[None], tuple[str, str]] = {}
        """The task that waits for each abandoned thread, with the partition and key of its message."""

    def run_in_turn(self, wait: WaitForThread) -> None:
        """Make the event loop wait while a thread runs, so that a test is repeatable on any machine."""
        self._wait, self._places = wait, asyncio.Semaphore(sys.maxsize)

    def new_thread(self) -> HandlerThread:
        """Return a thread without a place. A look-up uses one, because its handler may hold the last place."""
        return HandlerThread(self._wait)

    @asynccontextmanager
    async def reserve(self, message: PendingMessage, work: UnitOfWork) -> AsyncIterator[None]:
        """Wait for a place, and set `work.thread`. Raises `Contended` while an abandoned thread runs the message.

        If the thread is still running after the block, it gives up its place and takes the message's claim with it.
        """
        name = message.identified.partition, message.identified.key.digest
        async with self._places:
            if message.has_lost_thread or name in self._abandoned.values():
                raise Contended("The thread of an earlier run of this message timed out, and has yet to end.")
            thread = work.thread = self.new_thread()
            self.in_use += 1
            try:
                yield
            finally:
                self.in_use -= 1
                if thread.is_running or thread.is_interrupted:
                    claim, message.claim, message.has_lost_thread = message.claim, None, True
                    task = asyncio.create_task(claim.keep_for(thread) if claim else _end_of(thread))
                    self._abandoned[task] = name
                    task.add_done_callback(self._abandoned.pop)


async def _end_of(thread: HandlerThread) -> None:
    await asyncio.wait({thread.ended})
