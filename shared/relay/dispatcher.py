"""Sends messages right after their commit, in the background. One try: relay and sweep remain the guarantee."""

import asyncio
from collections.abc import Sequence
from contextvars import Context

from ..idempotency import Unsent
from .rounds import Rounds

_MOST_QUEUED = 200
"""Messages kept for a destination while a send is in progress. Further ones are left to the change feed."""


class Dispatcher:
    """At most one task and one bounded queue for each destination."""

    def __init__(self, rounds: Rounds) -> None:
        self._rounds = rounds
        self._queues: dict[str, list[Unsent]] = {}
        self._tasks: set[asyncio.Task[None]] = set()

    def handles(self, entry: Unsent) -> bool:
        """Whether the message's destination is declared with `send_immediately`."""
        outlet = self._rounds.outlets.get(entry.destination)
        return outlet is not None and outlet.destination.send_immediately

    def dispatch(self, entries: Sequence[Unsent]) -> None:
        """Queue messages and return."""
        for entry in filter(self.handles, entries):
            if entry.destination not in self._queues:
                # It outlives the invocation and serves others too, so it gets none of its context.
                task = asyncio.create_task(self._drain(entry.destination), context=Context())
                self._tasks.add(task)
                task.add_done_callback(self._tasks.discard)
            if len(queue := self._queues.setdefault(entry.destination, [])) < _MOST_QUEUED:
                queue.append(entry)

    async def close(self) -> None:
        """Cancel the sends in progress."""
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        self._queues.clear()

    async def _drain(self, destination: str) -> None:
        try:
            while entries := self._queues[destination]:
                self._queues[destination] = []
                _, failure = await self._rounds.once(entries, "consumer")
                if failure:
                    return
        finally:
            self._queues.pop(destination, None)
