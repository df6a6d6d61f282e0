"""From the outbox to the brokers: what is staged is sent, in order, and marked only after the broker's word.

The change feed brings what was committed, a sweep what the feed has missed; both come here. Whoever dies between the
broker's word and the mark sends again, with the same message id, which broker or consumer recognise.
"""

import asyncio
import random
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import timedelta
from itertools import batched

from ..idempotency import (
    Clock,
    Hook,
    OutboxStore,
    OutboxWaiting,
    RetentionWindow,
    SystemClock,
    TransientFailure,
    Unsent,
    silent,
)
from .backlog import entries_of
from .dispatcher import Dispatcher
from .marks import Marks
from .memory import Memory
from .observation import Observe, unobserved
from .outlet import Outlet
from .partitions import side_by_side
from .rounds import Rounds
from .sweeper import Sweeper

_PATIENCE = 30.0
"""Seconds for which something transient is waited out inside an invocation; an outage is left to the trigger's retry
policy, which waits where no function time-out ends it."""
_OVERDUE = timedelta(minutes=5)
"""What is older has been missed by the feed: an invocation of the relay takes less."""
_STALLED = timedelta(seconds=10)
"""A working feed has sent a message by this age, so a bypass rarely sends what another instance is sending."""
_HEAD_START = 0.25
"""Seconds that an immediate send gets before the feed looks whether it is needed: several sends and commits."""
_MOST_IDS = 100
"""As many as a store reads in one request."""
_KEPT = RetentionWindow(7 * 24 * 60 * 60)
"""How long a message that was sent is kept: as long as people ask what became of it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class OutboxRelay:
    """Sends what is staged in one container. Independent of whoever staged it."""

    container: str
    """How the store is called in events."""
    partition_property: str
    """The member of a document that names its partition."""
    store: OutboxStore
    """Where messages are staged."""
    outlets: Mapping[str, Outlet]
    """Where they go, by the destination's name."""
    kept: RetentionWindow = _KEPT
    """How long a message that was sent can still be looked up. Its time to live begins when it is sent."""
    clock: Clock = field(default_factory=SystemClock)
    """Time and waiting."""
    hook: Hook = silent
    """Told what happens."""
    observe: Observe = unobserved
    """Sees a page of the feed whole."""
    random: Callable[[], float] = random.random
    """Uniform in [0, 1): spreads what began together."""
    _rounds: Rounds = field(init=False, repr=False, compare=False)
    _sweeper: Sweeper = field(init=False, repr=False, compare=False)
    _bypass: Sweeper = field(init=False, repr=False, compare=False)
    _bypassing: asyncio.Lock = field(init=False, repr=False, compare=False, default_factory=asyncio.Lock)
    _dispatcher: Dispatcher = field(init=False, repr=False, compare=False)

    def __post_init__(self) -> None:
        memory = Memory(self.clock)
        marks = Marks(self.container, self.store, self.kept, memory, self.hook, self.clock)
        rounds = Rounds(self.store, self.outlets, memory, marks, self.hook, self.clock, self.random)
        object.__setattr__(self, "_rounds", rounds)
        object.__setattr__(self, "_sweeper", Sweeper(rounds, _OVERDUE))
        object.__setattr__(self, "_bypass", Sweeper(rounds, _STALLED))
        object.__setattr__(self, "_dispatcher", Dispatcher(rounds))

    def dispatch(self, entries: Sequence[Unsent]) -> None:
        """Start sending those messages of a commit whose destination has `send_immediately`. Returns at once."""
        self._dispatcher.dispatch(entries)

    async def relay(self, entries: Sequence[Unsent], *, repeated: bool = False, patience: float = _PATIENCE) -> None:
        """Send messages in their order; on return nothing of them is needed any more.

        `repeated`: they were here before. Then, and where a sweep may have been faster, it is looked up first which of
        them are still unsent. `patience`: seconds for which something transient is waited out. Raises what stands in
        the way of the rest when that was not enough: the same messages must come again.
        """
        now = self.clock.now()
        dispatched = [(now - each.staged_at).total_seconds() for each in entries if self._dispatcher.handles(each)]
        if dispatched and min(dispatched) < _HEAD_START:
            await self.clock.sleep(_HEAD_START - max(min(dispatched), 0))
        if repeated or dispatched or any(entry.staged_at <= now - _OVERDUE for entry in entries):
            entries = await self._still_unsent(entries)
        # One that was refused for good is a sweep's: the feed shows it each time that somebody touches it.
        await self._rounds.see_through([entry for entry in entries if not entry.refused], patience, self._serve_others)

    async def _serve_others(self, stuck: Sequence[Unsent]) -> None:
        """The feed cannot pass a failing page without losing order, so other destinations are served from the index."""
        failing = {entry.destination for entry in stuck}
        stalled = any(entry.staged_at <= self.clock.now() - _STALLED for entry in stuck)
        if stalled and self.outlets.keys() - failing and self._bypass.rested and not self._bypassing.locked():
            async with self._bypassing:
                with suppress(TransientFailure):  # the next round tries again
                    await self._bypass.run(skip=failing)

    async def sweep(self) -> None:
        """Send what should have been sent by now: the feed's leases can be lost, or start anew elsewhere.

        What cannot be sent now waits for the next sweep, and so does what comes behind it for the same destination.
        Raises programming errors at the end, and `TransientFailure` when the store cannot be asked.
        """
        sweep = await self._sweeper.run()
        if sweep.complete:
            self._sweeper.rewind()
        self.hook(OutboxWaiting(container=self.container, oldest=sweep.oldest))
        if sweep.bugs:
            raise sweep.bugs[0]

    async def close(self) -> None:
        """Stop background sends and close all connections."""
        await self._dispatcher.close()
        for outlet in self.outlets.values():
            await outlet.sender.close()

    async def _still_unsent(self, entries: Sequence[Unsent]) -> list[Unsent]:
        ids: dict[str, list[str]] = {}
        for entry in entries:
            ids.setdefault(entry.partition, []).append(entry.id)
        unsent: dict[tuple[str, str], Unsent] = {}

        async def look(partition: str, those: Sequence[str]) -> None:
            for some in batched(those, _MOST_IDS):
                documents = await self.store.read_many(partition, some)
                found = entries_of([(partition, document) for document in documents.values()])
                unsent.update({(partition, entry.id): entry for entry in found})

        await side_by_side(ids, look)
        return [unsent[each.partition, each.id] for each in entries if (each.partition, each.id) in unsent]
