"""Commits a group of finished units in order, several in one batch. The result is that of committing them one by one.

Each unit has seen the writes of the units before it. So if a unit does not commit, every later unit is discarded,
whether its handler succeeded or failed, and runs again. ETags remain the only protection against other workers.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import cast

from ..config.consumer_config import ConsumerConfig
from ..database.store import MAX_OPERATIONS, Delete, Document, Operation, Replace, Store, Upsert
from ..documents.conflicts import DocumentConflict, MarkerConflict
from ..documents.fence import FenceConflict, room_for
from ..documents.fence_document import FenceDocument
from ..documents.merging import UNCOMMITTED, builds_on_uncommitted, merge, ttl_of
from ..documents.reads import Reads
from ..errors import CommitConflict, Conflict, Doubtful, TransientFailure
from ..markers.marker import Marker
from ..outbox.stored_messages import ready_to_commit, unsent_in
from .fenced_commit import FencedCommit
from .group_sizes import GroupSizes
from .handler_run import Committed, Discarded, Unit, rests_on_reads
from .removals import Removals


class Committer[M]:
    """Commits one group: a single message, part of an Event Hubs batch, or concurrent invocations that take turns."""

    def __init__(
        self, config: ConsumerConfig[M], store: Store, partition: str, sizes: GroupSizes, removals: Removals
    ) -> None:
        self.documents: dict[str, Document | None] = {}
        """The documents as the added units leave them, including those that they only read. An absent one is None."""
        self.etags: dict[str, str] = {}
        """The ETags of the documents that this committer has written."""
        self.is_contended = False
        """Whether a unit changed what an earlier unit wrote, so that the two would have conflicted outside a group.

        Units that need the fence would also have conflicted.

        A group that is limited to one member always counts as contended, because only a conflict causes that limit.
        """
        self._config = config
        self._store = store
        self._partition = partition
        self._sizes = sizes
        self._removals = removals
        self._units: list[Unit] = []
        self._added_at: list[float] = []
        self._written: set[str] = set()
        self._room = MAX_OPERATIONS
        self._overwritten: set[str] = set()
        self._rejected_on_writes: list[Unit] = []
        self._batches = 0
        self._growth = 0
        self._is_broken = False

    @property
    def is_full(self) -> bool:
        """Whether another unit like the last one would exceed the group's size limit, or need a second batch."""
        members = len(self._added_at)
        needs_second_batch = members > 1 and len(self._written) + self._growth > self._room
        return needs_second_batch or members + 1 > self._sizes.limit(self._partition)

    def accepts(self, unit: Unit) -> bool:
        """Whether the commit's conditions cover a unit's reads. If not, the unit must run again, in the next group.

        A failed run has no conditions, so nothing would show that its reads from the store were current together with
        the group's writes. Nor does a guard protect a query if the group overwrites the guarded document regardless.
        """
        reads = unit.reads
        if rests_on_reads(unit.failure, unit.work):
            return not (self.documents and (reads.documents or reads.has_queries))

        if not reads.has_queries:
            return True
        guarded = (operation.id for operation in unit.operations if builds_on_uncommitted(operation))
        return self._overwritten.isdisjoint(guarded)

    def add(self, unit: Unit) -> None:
        """Add a unit to the next commit, and let the later units of the group see its writes."""
        if self.documents and rests_on_reads(unit.failure, unit.work):
            self._rejected_on_writes.append(unit)
        self.is_contended |= self._sizes.limit(self._partition) < 2

        if unit.assumptions:
            self.is_contended |= bool(self._units)
            self._room = room_for(unit.assumptions)
            self._share_reads(unit.assumptions.etags, unit.reads)

        written_before = len(self._written)
        for operation in unit.operations:
            self._written.add(operation.id)
            self.is_contended |= builds_on_uncommitted(operation)
            if isinstance(operation, Upsert):
                self._overwritten.add(operation.id)
            if isinstance(operation, Delete):
                self.documents[operation.id] = None
            else:
                self.documents[operation.id] = Document(operation.id, operation.body, UNCOMMITTED, ttl_of(operation))
        self._growth = (len(self._written) - written_before) or self._growth

        self._units.append(unit)
        self._added_at.append(self._config.clock.monotonic())

    def _share_reads(self, ids: Iterable[str], reads: Reads) -> None:
        """Let later units use the documents that the commit will confirm. A group could not grow if each read them."""
        for id in ids:
            self.documents.setdefault(id, reads.version(id))

    async def commit(self) -> None:
        """Give each unit that was added since the last call its result. Raises only on cancellation."""
        units = self._units
        self._units = []

        try:
            if not self._is_broken:
                await self._commit_in_order([unit for unit in units if unit.operations])
        finally:
            # Another worker may have committed between two batches, so a rejection may rest on a state that never
            # existed in the store.
            unfounded = self._rejected_on_writes if self._batches > 1 else ()
            for unit in units:
                if unit.operations and not isinstance(unit.result, Committed):
                    self._is_broken = True
                elif unit.failure and not self._is_broken and unit not in unfounded:
                    unit.result = unit.failure

    async def _commit_in_order(self, units: Sequence[Unit]) -> None:
        """Commit the units in as many batches as they need. Stop at the first unit that cannot be committed."""
        size = len(units)
        while units:
            batch = Batch(units[:size], self.etags)
            if not batch.units:
                return

            try:
                await self._write_with_fence(batch)
            except FenceConflict as conflict:
                await self._after_conflict(units, batch.units[conflict.index], conflict, conflict.document)
                return
            except CommitConflict as conflict:
                culprit, *later = batch.writers_of(conflict.index)
                if not (later and isinstance(conflict, Conflict)):
                    await self._after_conflict(units, culprit, conflict, batch.operations[conflict.index].id)
                    return
                # A later unit's content may have broken a unique key.
                size = units.index(culprit) + 1
            except TransientFailure as failure:
                _fail_together(batch.units, failure)
                return
            except Exception as error:  # noqa: BLE001
                if len(batch.units) == 1:
                    units[0].result = error
                    return
                # Retry with a smaller batch to find the message that causes the error.
                size = len(batch.units) // 2
            else:
                units = units[len(batch.units) :]
                size = len(units)

    async def _after_conflict(self, units: Sequence[Unit], culprit: Unit, conflict: CommitConflict, id: str) -> None:
        """Discard `culprit`, which caused the conflict, and the later units. Commit the earlier units."""
        is_on_marker = culprit.is_marker(id)
        end = units.index(culprit)
        if is_on_marker:
            # One duplicate suggests more, so all messages of the culprit's invocation are checked and commit together.
            end = next(index for index, unit in enumerate(units) if unit.reads is culprit.reads)

        for unit in units[end:]:
            unit.result = Discarded(conflict.bookmark, may_be_duplicate=is_on_marker)
        await self._commit_in_order(units[:end])

        if is_on_marker:
            culprit.result = MarkerConflict(conflict.bookmark)
        elif all(isinstance(unit.result, Committed) for unit in units[:end]):
            self._sizes.shrink(self._partition, len(self._added_at), self._added_at[-1] - self._added_at[0])
            culprit.result = DocumentConflict(conflict, id)

    async def _write_with_fence(self, batch: "Batch") -> None:
        """Like `_write`, but first confirm the reads that no write checks. Raises `FenceConflict` if that fails."""
        if not any(unit.assumptions for unit in batch.units):
            await self._write(batch.units, batch.operations)
            return

        clock = self._config.clock
        document = FenceDocument(self._store, self._partition, clock)
        commit = FencedCommit(document, batch.units, batch.operations, self.etags, partial(self._write, batch.units))
        await commit.run(is_frequent_removal=lambda: self._removals.record(self._partition, clock.monotonic()))

    async def _write(self, units: Sequence[Unit], operations: Sequence[Operation]) -> None:
        """Send a batch to the store, mark its units as committed, and dispatch the messages that they publish."""
        config = self._config
        if config.publishes:
            operations = ready_to_commit(operations, config.clock.now(), self._store.partition_property)

        etags = await self._store.commit(self._partition, operations)

        self._batches += 1
        self._sizes.grow(self._partition)
        for unit in units:
            unit.result = Committed(cast(Marker, unit.marker))
        self.etags.update(zip((operation.id for operation in operations), etags, strict=False))

        if config.publishes and config.dispatch and etags:
            config.dispatch(unsent_in(self._partition, operations, etags))


def _fail_together(units: Sequence[Unit], failure: TransientFailure) -> None:
    """Give the failure to the first unit of each invocation, which waits for the store on behalf of its other units."""
    previous = None
    for unit in units:
        if previous and previous.reads is unit.reads:
            # After a lost response, only the markers can show whether the commit succeeded.
            unit.result = Discarded(may_be_duplicate=isinstance(failure, Doubtful))
        else:
            unit.result = failure
        previous = unit


class Batch:
    """One transactional batch, with as many consecutive units as fit."""

    def __init__(self, units: Sequence[Unit], etags: Mapping[str, str]) -> None:
        """Take units from the front. `etags` has the ETags of the documents that earlier units have committed.

        The batch is empty if the first unit needs an ETag that the store did not return.
        """
        self.units: list[Unit] = []
        self._etags = etags
        self._writes: dict[str, list[Operation]] = {}
        self._writers: dict[str, list[Unit]] = {}
        self._size = 0
        self._room = MAX_OPERATIONS

        if len(units) == 1 and not any(map(builds_on_uncommitted, units[0].operations)):
            # The usual case has nothing to merge.
            self.units = list(units)
            self.operations = units[0].operations
            return

        for unit in units:
            if not self._add(unit):
                break

        markers = {unit.operations[0].id: self._writes[unit.operations[0].id] for unit in self.units}
        # The markers come first, so that a duplicate conflicts on its marker and not on one of its documents.
        self.operations = [operation for writes in (markers | self._writes).values() for operation in writes]

    def writers_of(self, index: int) -> Sequence[Unit]:
        """Return the units that wrote the document of an operation. The operation has the first unit's condition."""
        return self._writers.get(self.operations[index].id, self.units)

    def _add(self, unit: Unit) -> bool:
        """Merge a unit's writes into the batch. Return False, and change nothing, if the unit cannot join it."""
        own: dict[str, list[Operation]] = {}
        for operation in unit.operations:
            own.setdefault(operation.id, []).append(operation)

        size = self._size
        for id, later in own.items():
            earlier = self._writes.get(id, ())
            merged = merge(earlier, later) if earlier else self._with_stored_etag(later)
            if merged is None:
                return False
            own[id] = merged
            size += len(merged) - len(earlier)

        room = min(self._room, room_for(unit.assumptions))
        if self.units and size > room:
            return False

        self.units.append(unit)
        self._writes.update(own)
        self._size = size
        self._room = room
        for id in own:
            self._writers.setdefault(id, []).append(unit)
        return True

    def _with_stored_etag(self, writes: list[Operation]) -> list[Operation] | None:
        """Give a write that builds on an earlier batch the ETag from that batch. Return None if the ETag is unknown."""
        write = writes[0]
        if isinstance(write, Replace | Delete) and write.etag == UNCOMMITTED:
            etag = self._etags.get(write.id)
            return [replace(write, etag=etag)] if etag else None
        return writes
