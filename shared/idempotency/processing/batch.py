"""Builds one transactional batch from as many consecutive units as fit."""

from collections.abc import Mapping, Sequence
from dataclasses import replace

from ..documents.merging import UNCOMMITTED, builds_on_uncommitted, merge
from ..storage.store import Delete, Operation, Replace
from .handler_run import Unit

MAX_OPERATIONS = 100
"""Both Cosmos DB and Table storage accept this many operations in a batch."""


class Batch:
    def __init__(self, units: Sequence[Unit], etags: Mapping[str, str]) -> None:
        """Take units from the front. `etags` are those of the documents that earlier units have committed.

        The batch is empty if the first unit needs an ETag that the store did not return.
        """
        self.units: list[Unit] = []
        self._etags = etags
        self._writes: dict[str, list[Operation]] = {}
        self._writers: dict[str, list[Unit]] = {}
        self._size = 0
        if len(units) == 1 and not any(map(builds_on_uncommitted, units[0].operations)):
            self.units, self.operations = list(units), units[0].operations  # the usual case has nothing to merge
            return
        for unit in units:
            if not self._add(unit):
                break
        markers = {unit.operations[0].id: self._writes[unit.operations[0].id] for unit in self.units}
        # The markers come first, so that a duplicate conflicts on its marker and not on one of its documents.
        self.operations = [operation for writes in (markers | self._writes).values() for operation in writes]

    def writers_of(self, index: int) -> Sequence[Unit]:
        """Return the units that wrote the document of an operation. The operation has the first one's condition."""
        return self._writers.get(self.operations[index].id, self.units)

    def _add(self, unit: Unit) -> bool:
        own: dict[str, list[Operation]] = {}
        for operation in unit.operations:
            own.setdefault(operation.id, []).append(operation)
        size = self._size
        for id, later in own.items():
            earlier = self._writes.get(id, ())
            merged = merge(earlier, later) if earlier else self._with_stored_etag(later)
            if merged is None:
                return False
            own[id], size = merged, size + len(merged) - len(earlier)
        if self.units and (size > MAX_OPERATIONS or unit.operations[0].id in self._writes):
            return False
        self.units.append(unit)
        self._writes.update(own)
        self._size = size
        for id in own:
            self._writers.setdefault(id, []).append(unit)
        return True

    def _with_stored_etag(self, writes: list[Operation]) -> list[Operation] | None:
        if isinstance(write := writes[0], Replace | Delete) and write.etag == UNCOMMITTED:
            return [replace(write, etag=etag)] if (etag := self._etags.get(write.id)) else None
        return writes
