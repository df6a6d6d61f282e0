"""Limits how many threads of a consumer run at once, and looks after those that outlive their handler's run."""

import asyncio
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import NamedTuple

from ..errors import Contended, HandlerTimeout, TransientFailure
from ..handler_thread import HandlerThread, WaitForThread
from ..retries.repeating import RepeatedBy
from .pending_message import PendingMessage
from .unit_of_work import UnitOfWork

_STILL_RUNNING = "The thread of an earlier run of this message timed out, and has yet to end."


class _Abandoned(NamedTuple):
    message: tuple[str, str]
    """The partition and key."""
    timeout: HandlerTimeout | None
    """Set if later tries of the message fail with this timeout too, instead of waiting for the thread."""
    thread: HandlerThread
    is_failure: bool
    """Whether later tries count as failed and not as busy. Without a broker or a claim, nothing else is listed."""

    def error(self) -> Exception:
        if self.timeout:
            return HandlerTimeout(self.timeout.seconds, self.timeout.place)

        place = self.thread.place()
        text = f"{_STILL_RUNNING} It is waiting in {place}." if place else _STILL_RUNNING
        if not self.is_failure:
            return Contended(text)

        failure = TransientFailure(text)
        failure.from_handler = True
        return failure


class HandlerThreads:
    """Serves one consumer on one event loop. Each consumer has its own places, so a slow one delays no other."""

    def __init__(self, size: int) -> None:
        self.in_use = 0
        self._places = asyncio.Semaphore(size)
        self._wait: WaitForThread | None = None
        self._abandoned: dict[asyncio.Task[None], _Abandoned] = {}
        """By the task that waits for the thread."""

    def run_in_turn(self, wait: WaitForThread) -> None:
        """Make the event loop wait while a thread runs, so that a test is repeatable on any machine."""
        self._wait = wait
        self._places = asyncio.Semaphore(sys.maxsize)

    def new_thread(self) -> HandlerThread:
        """Return a thread without a place. A look-up uses one, because its handler may hold the last place."""
        return HandlerThread(self._wait)

    @asynccontextmanager
    async def reserve(self, message: PendingMessage, work: UnitOfWork) -> AsyncIterator[None]:
        """Wait for a place, and set `work.thread`.

        If the thread is still running after the block, it gives up its place and takes the message's claim with it.
        Until it ends, this raises an error for the message that says where the thread is waiting.
        """
        name = message.identified.partition, message.identified.key.digest
        async with self._places:
            abandoned = next((earlier for earlier in self._abandoned.values() if earlier.message == name), None)
            if abandoned:
                raise abandoned.error()
            if message.has_lost_thread:
                raise Contended(_STILL_RUNNING)

            thread = work.thread = self.new_thread()
            self.in_use += 1
            try:
                yield
            finally:
                self.in_use -= 1
                if thread.is_running or thread.is_interrupted:
                    self._abandon(name, message, thread)

    def _abandon(self, name: tuple[str, str], message: PendingMessage, thread: HandlerThread) -> None:
        claim = message.claim
        message.claim = None
        message.has_lost_thread = True

        waiter = asyncio.create_task(claim.keep_for(thread) if claim else _end_of(thread))
        waiter.add_done_callback(self._abandoned.pop)

        # A claim's external call may be in progress, so that message cannot be rejected before the thread has ended.
        timeout = message.state.timeout if message.config.stream and not claim else None
        is_failure = not claim and message.config.repeated_by is not RepeatedBy.BROKER
        self._abandoned[waiter] = _Abandoned(name, timeout, thread, is_failure)


async def _end_of(thread: HandlerThread) -> None:
    await asyncio.wait({thread.ended})
