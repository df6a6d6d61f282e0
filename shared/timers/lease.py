"""Changes a timer's record on behalf of one invocation, despite conflicts, outages and lost responses."""

from collections.abc import Awaitable, Callable
from datetime import datetime, timedelta
from typing import Any
from uuid import uuid4

from ..idempotency import CommitConflict, IdempotentConsumer, TransientFailure
from ..idempotency.errors import Unresolved
from ..idempotency.retries.backoff import Backoff
from .firing import RETRY_BUDGET
from .record import Lease, Record, Run

_MAX_CONFLICTS = 20
_LONGEST_LEASE = 6 * 3_600.0
"""The seconds after which an invocation without a timeout counts as crashed, if it does not renew its lease."""


class Holder:
    """One invocation's access to the record. The lease in the record says which invocation may start steps."""

    def __init__(self, consumer: IdempotentConsumer[Any]) -> None:
        self.started = consumer.clock.monotonic()
        self.id = uuid4().hex
        self._started_at = consumer.clock.now()
        self._consumer = consumer
        self._record: Record | None = None
        self._bookmark: str | None = None

    @property
    def elapsed(self) -> float:
        return self._consumer.clock.monotonic() - self.started

    def holds(self, record: Record) -> bool:
        return record.head.lease is not None and record.head.lease.id == self.id

    def is_excluded(self, record: Record) -> bool:
        """Whether another invocation holds a lease that has not expired."""
        lease = record.head.lease
        return lease is not None and lease.id != self.id and lease.until > self._consumer.clock.now()

    def take(self, record: Record, until: datetime | None = None) -> None:
        """Take or renew the lease. By default, it lasts until the invocation's timeout."""
        limit = self._consumer.invocation_limit
        seconds = min(limit - self.elapsed, _LONGEST_LEASE) if limit else _LONGEST_LEASE
        now = self._consumer.clock.now()
        record.head.lease = Lease(id=self.id, started=self._started_at, until=until or now + timedelta(seconds=seconds))
        record.head.worked_at = now

    def vouch(self, record: Record, until: datetime, fired: datetime | None) -> None:
        record.head.runs[self.id] = Run(until=until, fired=fired)

    def leave(self, record: Record) -> None:
        """Note that this invocation has no steps left."""
        record.head.runs.pop(self.id, None)
        if not self.is_excluded(record):
            record.head.lease = None

    def forget_dead_runs(self, record: Record) -> bool:
        """Remove the other invocations that have stopped vouching for their steps. Return whether there were any."""
        now = self._consumer.clock.now()
        dead = [id for id, run in record.head.runs.items() if id != self.id and run.until <= now]
        for id in dead:
            del record.head.runs[id]
        return bool(dead)

    async def update[R](self, change: Callable[[Record], Awaitable[R]], *, waits: bool = True) -> R:
        """Call `change`, which saves the record. If that fails, call it again with the record as it is stored.

        Unless `waits` is false, this continues for a minute of an outage before it raises `TransientFailure`.
        """
        consumer = self._consumer
        backoff = Backoff(consumer.clock.monotonic() + RETRY_BUDGET, consumer.clock, consumer.random)
        conflicts = 0

        while True:
            try:
                self._record = self._record or await Record.read(consumer.store, consumer.name, self._bookmark)
                return await change(self._record)
            except CommitConflict as conflict:
                self._record = None
                self._bookmark = conflict.bookmark
                conflicts += 1
                if conflicts == _MAX_CONFLICTS:
                    raise Unresolved(f"The timer's record had {conflicts} conflicting writes in a row.") from conflict
            except TransientFailure as failure:
                self._record = None
                delay = backoff.next_delay(failure) if waits and failure.is_outage else None
                if delay is None:
                    raise
                await consumer.clock.sleep(delay)
