"""Lets concurrent invocations that conflict on a partition take turns and share commits.

Invocations start independently. After a conflict on a document, the invocations of one consumer, partition and event
loop run their handlers one after another, each in its own task, and their units are committed as a group. A group does
not wait until it is full: it is committed as soon as no invocation is waiting for a turn.
"""

import asyncio
import heapq
import itertools
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from enum import Enum, auto
from typing import Any, NamedTuple

from ..handlers.pending_message import PendingMessage
from .commit import Committer
from .handler_run import Unit

LONGEST_TURN = 0.25
"""Seconds after which a handler loses its turn, and after which a group accepts no more members."""
_QUIET_SECONDS = 1.0
"""Invocations run independently again when no invocation has changed another's document for this many seconds."""

type _Run = Callable[[Committer[Any]], Awaitable[list[Unit]]]


class Turns:
    """The contended partitions of one consumer."""

    def __init__(self) -> None:
        self._queues: dict[tuple[asyncio.AbstractEventLoop, str], _Queue] = {}

    def start(self, partition: str) -> None:
        """Record a conflict on a document of the partition."""
        loop = asyncio.get_running_loop()
        self._queues = {key: queue for key, queue in self._queues.items() if queue.is_taken or queue.is_needed}
        self._queues.setdefault((loop, partition), _Queue(loop)).prolong()

    async def run_and_commit(self, first: PendingMessage, own: Committer[Any], run: _Run) -> list[Unit]:
        """Let `run` add units to a committer, and return the units when they are committed, failed or discarded.

        The committer is `own`, unless the invocation joins an open group. If a group writes the marker of `first`
        while that message waits for its turn, `run` is not called and there are no units.
        """
        queue = self._queues.get((asyncio.get_running_loop(), first.identified.partition)) if self._queues else None
        if queue and queue.is_needed and not first.claim:
            turn = await queue.wait_for_turn(first)
            if isinstance(turn, _Group):
                return await queue.use_turn(turn, own, run)
            if turn is _NoTurn.COPY:
                return []

        units = await run(own)
        await own.commit()
        return units


@dataclass(slots=True)
class _Group:
    closes_at: float
    committer: Committer[Any] | None = None
    finished: asyncio.Event = field(default_factory=asyncio.Event)


class _NoTurn(Enum):
    NOT_NEEDED = auto()
    """The conflicts have ended."""
    COPY = auto()
    """Another invocation had a copy of the message."""


type _Turn = asyncio.Future[_Group | _NoTurn]


class _Waiting(NamedTuple):
    ticket: int
    arrival: int
    marker_id: str
    turn: _Turn


class _Queue:
    """The invocations that wait for a turn on one partition."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self.is_taken = False
        """Whether a group is running or being committed."""
        self._loop = loop
        self._needed_until = 0.0
        self._tickets = itertools.count()
        self._waiting: list[_Waiting] = []
        self._committing: asyncio.Task[None] | None = None  # the event loop keeps only a weak reference to a task

    @property
    def is_needed(self) -> bool:
        return self._loop.time() < self._needed_until and not self._loop.is_closed()

    def prolong(self) -> None:
        self._needed_until = self._loop.time() + _QUIET_SECONDS

    async def wait_for_turn(self, message: PendingMessage) -> _Group | _NoTurn:
        """Return the group to join, or why the message needs no turn."""
        if message.ticket is None:
            message.ticket = next(self._tickets)
        if not self.is_taken:
            return self._open_group()

        turn: _Turn = self._loop.create_future()
        heapq.heappush(self._waiting, _Waiting(message.ticket, next(self._tickets), message.identified.marker_id, turn))
        try:
            return await turn
        except asyncio.CancelledError:
            group = turn.result() if turn.done() and not turn.cancelled() else None
            if isinstance(group, _Group):
                self._pass_on(group)
            raise

    async def use_turn(self, group: _Group, own: Committer[Any], run: _Run) -> list[Unit]:
        """Let `run` add units to the group, and return them after the commit. A slow `run` loses the turn."""
        committer = group.committer = group.committer or own
        is_lost = False

        def lose_turn() -> None:
            nonlocal is_lost
            is_lost = True
            self._commit_in_background(group)

        timer = self._loop.call_later(LONGEST_TURN, lose_turn)
        try:
            units = await run(committer)
        except BaseException:
            if not is_lost:
                self._pass_on(group)
            raise
        finally:
            timer.cancel()

        if is_lost:
            await group.finished.wait()
            # This invocation's units are committed alone, and only if the group's earlier writes were committed.
            await committer.commit()
        elif committer is own and not self._waiting:
            await self._commit(group)
        else:
            self._pass_on(group)
            await group.finished.wait()
        return units

    def _open_group(self) -> _Group:
        self.is_taken = True
        return _Group(self._loop.time() + LONGEST_TURN)

    def _pass_on(self, group: _Group) -> None:
        """Give the turn to the next waiting invocation. If there is none, or the group is closed, commit the group."""
        is_open = self._loop.time() < group.closes_at and not (group.committer and group.committer.is_full)
        turn = self._next_waiting() if is_open else None
        if turn:
            turn.set_result(group)
        else:
            self._commit_in_background(group)

    def _next_waiting(self) -> _Turn | None:
        while self._waiting:
            turn = heapq.heappop(self._waiting).turn
            if not turn.done():
                return turn
        return None

    def _commit_in_background(self, group: _Group) -> None:
        """Commit the group in a separate task, so that no member can cancel the commit for the other members."""
        self._committing = self._loop.create_task(self._commit(group))

    async def _commit(self, group: _Group) -> None:
        try:
            if group.committer:
                await group.committer.commit()
                if group.committer.is_contended:
                    self.prolong()

                for waiting in self._waiting:
                    if waiting.marker_id in group.committer.documents and not waiting.turn.done():
                        waiting.turn.set_result(_NoTurn.COPY)
        finally:
            group.finished.set()
            # The next group starts after the members that must run again have queued.
            self._loop.call_soon(self._start_next_group)

    def _start_next_group(self) -> None:
        self.is_taken = False
        while not self.is_taken:
            turn = self._next_waiting()
            if turn is None:
                break
            turn.set_result(self._open_group() if self.is_needed else _NoTurn.NOT_NEEDED)
