"""The real `MemoryStore` with its whole past: what was committed by whom, and what every partition once looked like."""

from collections import defaultdict
from collections.abc import Coroutine, Mapping, Sequence
from copy import deepcopy
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import Any

from shared.idempotency import CommitConflict, Create, Document, Doubtful, Operation, Replace, TransientFailure
from shared.stores.memory import MemoryStore

MARKER = "marker"
"""The member of a document that carries a marker."""
START = datetime(2026, 1, 31, 12, tzinfo=UTC)


class Outage(TransientFailure):
    """A failure of the database. The oracle recognises it by its class, not by the library's own classification."""


class OutageInDoubt(Outage, Doubtful):
    """The database did not respond to a commit."""


def without_waiting[T](coroutine: Coroutine[Any, Any, T]) -> T:
    """The result of a coroutine that never waits."""
    try:
        coroutine.send(None)
    except StopIteration as end:
        return end.value  # type: ignore[no-any-return]
    raise AssertionError("the reference store waits for nothing")


class Time:
    """The time of the world; it moves when a sleep ends."""

    def __init__(self) -> None:
        self.seconds = 0.0

    def now(self, ahead: float = 0.0) -> datetime:
        return START + timedelta(seconds=self.seconds + ahead)

    def monotonic(self) -> float:
        return self.seconds

    async def sleep(self, seconds: float) -> None:
        raise NotImplementedError("a database does not sleep")


@dataclass(frozen=True, slots=True)
class Kept:
    """One version of a document."""

    document: Document
    expires: float | None
    """Second of the world at which it is gone."""


type Snapshot = Mapping[str, Kept]
"""A partition as it was after one of its commits, by document id."""


@dataclass(frozen=True, slots=True)
class Commit:
    """What was committed, and what it made of its partition."""

    partition: str
    operations: Sequence[Operation]
    before: Snapshot
    after: Snapshot
    etags: Sequence[str]


class Database:
    """Answers about now and about the past."""

    def __init__(self, time: Time) -> None:
        self._time = time
        self._memory = MemoryStore(partition_property="partition", clock=time)
        self.past: defaultdict[str, list[Snapshot]] = defaultdict(lambda: [{}])
        """Every partition after each of its commits; position 0 is the empty one."""

    def latest(self, partition: str) -> int:
        """The position of the present in a partition's past."""
        return len(self.past[partition]) - 1

    def living(self, partition: str, position: int) -> dict[str, Document]:
        """The documents of a partition as it was, without what has expired by now."""
        now = self._time.seconds
        snapshot = self.past[partition][position]
        return {id: kept.document for id, kept in snapshot.items() if kept.expires is None or kept.expires > now}

    def read(self, partition: str, ids: Sequence[str], position: int) -> dict[str, Document]:
        """What a read answers that sees the past up to a position."""
        if position == self.latest(partition):
            return dict(without_waiting(self._memory.read_many(partition, ids)))
        living = self.living(partition, position)
        return {id: deepcopy(living[id]) for id in ids if id in living}

    def unsent(self, since: datetime, until: datetime) -> Sequence[tuple[str, Document]]:
        """What a sweep finds."""
        return without_waiting(self._memory.unsent(since, until))

    def claimed(self, since: datetime, until: datetime) -> Sequence[tuple[str, Document]]:
        """What a look for claims finds."""
        return without_waiting(self._memory.claimed(since, until))

    def commit(self, partition: str, operations: Sequence[Operation]) -> Commit:
        """Apply all or nothing. Raises as the port does; the bookmark is the position that was met."""
        try:
            etags = without_waiting(self._memory.commit(partition, operations))
        except CommitConflict as conflict:
            raise type(conflict)(
                str(conflict), index=conflict.index, bookmark=str(self.latest(partition))
            ) from conflict
        before = self.past[partition][-1]
        after = dict(before)
        for operation in operations:
            after.pop(operation.id, None)
            if found := without_waiting(self._memory.read(partition, operation.id)):
                ttl = operation.ttl if isinstance(operation, Create | Replace) else None
                after[operation.id] = Kept(found, None if ttl is None else self._time.seconds + ttl)
        self.past[partition].append(after)
        return Commit(partition, operations, before, after, etags)
