"""A document that lists the runs of a message that have started and not ended. A worker that dies leaves its entry.

A live run changes its entry every few seconds, so an entry that stays the same belongs to a worker that has ended. This
needs no agreement between clocks.
"""

import asyncio
from collections.abc import AsyncIterator, Callable, Collection
from contextlib import asynccontextmanager, suppress
from secrets import token_hex

from ..database.ids import MARKER_PREFIX
from ..database.partition_key import PartitionKey, field_at
from ..database.store import Create, Delete, Document, Operation, Replace, Store
from ..errors import CommitConflict

PREFIX = MARKER_PREFIX + "attempts-"
"""Handlers can neither read nor find a document whose id begins like that of a marker."""
_FIELD = "attemptRecords"
_SCHEMA = 1
_TTL = 7 * 86_400
"""Seconds after the last change. The host stops after three crashes, and may stay down over a weekend."""
_HEARTBEAT_SECONDS = 3.0
_REMOVAL_TRIES = 1200
"""A worker keeps trying to remove its entry for an hour, so that a database outage does not look like a crash."""
_CONFLICTS = 5

type Runs = dict[str, int]
"""The number of heartbeats of each run, by a random id."""

_background: set[asyncio.Task[None]] = set()  # the event loop keeps only weak references to tasks


class AttemptRecords:
    """Serves one run. The document has a logical partition of its own. Methods raise the store's errors."""

    def __init__(self, store: Store, consumer: str, digest: str) -> None:
        self._store = store
        self._consumer = consumer
        self._id = PREFIX + digest
        self._partition = PartitionKey.parse(store.partition_property).placeholder(self._id)
        self._run = token_hex(8)
        self._stored: Document | None = None
        self._may_be_recorded = False

    @property
    def others(self) -> Runs:
        """The entries of other runs, as last read."""
        runs = field_at(self._stored.body, (_FIELD, "runs")) if self._stored else None
        if not isinstance(runs, dict):
            return {}
        return {run: beats for run, beats in runs.items() if run != self._run}

    async def load(self, bookmark: str | None = None) -> None:
        self._stored = await self._store.read(self._partition, self._id, bookmark=bookmark)

    async def record_if_first(self) -> bool:
        """Record this run if no document exists, which takes one request. Otherwise read the document."""
        try:
            await self._write({self._run: 0})
        except CommitConflict as conflict:
            self._may_be_recorded = False
            await self.load(conflict.bookmark)
            return False
        except BaseException:
            self._remove_in_background(())
            raise
        return True

    @asynccontextmanager
    async def running(self, ended: Collection[str] = ()) -> AsyncIterator[None]:
        """Keep this run recorded during the block. Then remove it, together with the entries in `ended`."""
        heartbeat = asyncio.create_task(self._beat())
        is_removed = False
        try:
            if not self._may_be_recorded:
                await self._change(lambda: self.others | {self._run: 0})
            yield

            heartbeat.cancel()
            with suppress(Exception):
                await self._remove(ended)
                is_removed = True
        finally:
            heartbeat.cancel()
            if not is_removed:
                self._remove_in_background(ended)

    async def _beat(self) -> None:
        beats = 0
        while True:
            await asyncio.sleep(_HEARTBEAT_SECONDS)
            beats += 1
            with suppress(Exception):  # the next heartbeat tries again
                await self._change(lambda: self.others | {self._run: beats})  # noqa: B023

    async def _remove(self, ended: Collection[str]) -> None:
        await self._change(lambda: {run: beats for run, beats in self.others.items() if run not in ended})

    def _remove_in_background(self, ended: Collection[str]) -> None:
        async def keep_trying() -> None:
            for _ in range(_REMOVAL_TRIES):
                with suppress(Exception):
                    await self.load()
                    return await self._remove(ended)
                await asyncio.sleep(_HEARTBEAT_SECONDS)
            return None

        if self._may_be_recorded:
            task = asyncio.create_task(keep_trying())
            _background.add(task)
            task.add_done_callback(_background.discard)

    async def _change(self, runs: Callable[[], Runs]) -> None:
        """Write the entries that `runs` computes from the stored ones. After several conflicts, give up silently."""
        for _ in range(_CONFLICTS):
            try:
                return await self._write(runs())
            except CommitConflict as conflict:
                await self.load(conflict.bookmark)
        return None

    async def _write(self, runs: Runs) -> None:
        body = {"id": self._id, "type": _FIELD, _FIELD: {"schema": _SCHEMA, "consumer": self._consumer, "runs": runs}}
        operation: Operation
        if self._stored:
            etag = self._stored.etag
            operation = Replace(self._id, body, etag, _TTL) if runs else Delete(self._id, etag)
        elif runs:
            operation = Create(self._id, body, _TTL)
        else:
            return

        self._may_be_recorded = True
        etags = await self._store.commit(self._partition, [operation])
        if runs:
            self._stored = Document(self._id, body, etags[0] if etags else "unknown")
        else:
            self._stored = None
