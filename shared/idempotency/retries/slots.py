"""Counts the running invocations of a function, because a failing message may only wait while slots are free."""

import asyncio

from ..clock import Clock, until_done
from .policy import QueueLimits


class Slots:
    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._in_use = 0
        self._sleepers: list[asyncio.Future[None]] = []  # a set would wake them in another order in every run

    def take(self, queue: QueueLimits | None) -> None:
        """Count an invocation. If it is the one that makes the function busy, wake the sleepers."""
        was_busy = self.are_busy(queue)
        self._in_use += 1
        if self._sleepers and not was_busy and self.are_busy(queue):
            for sleeper in self._sleepers:
                if not sleeper.done():
                    sleeper.set_result(None)

    def free(self) -> None:
        self._in_use -= 1

    def are_busy(self, queue: QueueLimits | None) -> bool:
        """Whether at least half of the slots are in use. Only the function of a queue or subscription has slots."""
        return queue is not None and self._in_use * 2 >= queue.slots

    async def sleep_unless_busy(self, seconds: float) -> bool:
        """Sleep, but wake up if the function becomes busy. Return whether the whole time has passed."""
        became_busy: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._sleepers.append(became_busy)
        try:
            await until_done(became_busy, self._clock.sleep(seconds))
        finally:
            self._sleepers.remove(became_busy)
        return not became_busy.done()
