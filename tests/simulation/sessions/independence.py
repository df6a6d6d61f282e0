"""Checks that a session pays nothing for the failures of the other sessions in its partition."""

from collections import Counter
from contextvars import ContextVar
from math import inf

from tests.support.effect_bench import LoopClock

from .oracle import require
from .stored_lists import awaited_in, roster_in

MAY_BLOCK_PARTITION = ContextVar("may block its partition", default=False)
"""Whether the delivery has no session id, or has the partition's."""


class Independence:
    def __init__(self, world):
        self._world = world
        self._has_failed = set()
        self._blocked_partitions = set()
        self._excused_until = {}
        """When each partition's own list became empty, if it had a reason to have entries."""

    def observe_commit(self, partition):
        documents = self._world.database.documents(partition)
        is_blocked = bool(awaited_in(documents))
        was_blocked = partition in self._blocked_partitions

        if is_blocked and not was_blocked:
            self._blocked_partitions.add(partition)
            is_roster_full = len(roster_in(documents)) >= self._world.scenario.limits.roster
            if MAY_BLOCK_PARTITION.get() or is_roster_full:
                self._excused_until[partition] = inf
            if is_roster_full:
                self._world.reached.add("a full roster")
        elif was_blocked and not is_blocked:
            self._blocked_partitions.remove(partition)
            if self._excused_until.get(partition) == inf:
                self._excused_until[partition] = LoopClock().monotonic()

        if len(roster_in(documents)) > 1:
            self._world.reached.add("several blocked sessions")
        if is_blocked and roster_in(documents):
            self._world.reached.add("two kinds of list")

    def check_ending(self, session, reason, delivered_at):
        """Raise `Violation` if a session without a failure of its own was blocked by another session."""
        partition = self._world.layout.partitions[session]
        is_healthy = session not in self._has_failed and not any(step.fault for step in self._world.steps[session])
        if reason:
            self._has_failed.add(session)
        if not is_healthy:
            return

        if reason == "Blocked":
            is_excused = self._excused_until.get(partition, -inf) >= delivered_at
            require(is_excused, f"the healthy session {session} was blocked")
        elif not reason and roster_in(self._world.database.documents(partition)):
            self._world.reached.add("passed a blocked session")

    def note_failure(self, session):
        self._has_failed.add(session)

    async def check_healthy_traffic(self):
        """Have all sessions send at once. A lagging replica would cause conflicts of its own, so there is none."""
        world = self._world
        world.database.is_lagging = False
        before = Counter(world.database.conflicts)
        for session in world.steps:
            for _ in range(2):
                world.producers.produce(session, is_healthy=True)
        await world.quiet()

        conflicts = sum(count for id, count in (world.database.conflicts - before).items() if id.startswith("line-"))
        require(not conflicts, f"healthy sessions had {conflicts} conflicts")
