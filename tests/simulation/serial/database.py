"""One partition with all its past versions, and an instance's unreliable connection to it."""

import asyncio
from dataclasses import replace

from shared.idempotency import CommitConflict, Create, Doubtful, TransientFailure, Upsert
from shared.idempotency.database.store import AnyOf, SeparateReads, Traits
from shared.stores.memory import MemoryStore
from tests.support.effect_bench import LoopClock

from .programs import INITIAL, among

PARTITION = "p"
_LATENCIES = (0.001, 0.0043, 0.017)
_LAGS = (0, 1, 9)
"""How many commits a replica can be behind, with Session consistency."""
_READ_FAULTS = ("throttled", "cancellation")
_COMMIT_FAULTS = (*_READ_FAULTS, "lost request", "lost response")
_SLOW_COMMIT = 0.3
"""Seconds. It is long enough for a handler that has lost its turn to finish first."""


class Database:
    def __init__(self, history):
        self.versions = [{}]
        self._history = history
        self._store = MemoryStore(partition_property="partition", clock=LoopClock())

    @property
    def latest(self):
        return len(self.versions) - 1

    async def populate(self):
        await self.commit([Create(id, body) for id, body in INITIAL.items()])

    async def commit(self, operations):
        etags = await self._store.commit(PARTITION, operations)
        written = [operation.id for operation in operations]
        documents = {id: document for id, document in self.versions[-1].items() if id not in written}
        documents |= await self._store.read_many(PARTITION, written)
        self.versions.append(documents)

        markers = (getattr(operation, "body", {}).get("marker") for operation in operations)
        commits = [(marker["messageId"], marker["result"]) for marker in markers if marker and "claim" not in marker]
        if commits and "marker-fence" in written and not isinstance(operations[-1], Upsert):
            self._history.checked.add(len(self._history.commits))
        self._history.commits += commits
        self._history.documents[len(self._history.commits)] = {
            id: {name: value for name, value in document.body.items() if name not in ("partition", "marker")}
            for id, document in documents.items()
            if not id.startswith("marker-")
        }
        return etags


class Connection:
    """The `Store` of one instance. With Session consistency, it reads at least what it has seen or committed."""

    partition_property = "partition"
    traits = Traits()

    def __init__(self, world, name):
        self._world, self._database, self._name = world, world.database, name
        self._is_strong = world.scenario.consistency != "Session"
        self._session = 1

    async def read(self, partition, id, *, bookmark=None):
        documents = await self._read("reads", id, bookmark)
        return documents.get(id)

    async def read_many(self, partition, ids, *, bookmark=None):
        if self._world.scenario.consistency == "Table":
            return await self._read_separately(partition, ids)
        documents = await self._read("reads", [id[:12] for id in ids], bookmark)
        return {id: documents[id] for id in ids if id in documents}

    async def find(self, partition, where, *, limit, bookmark=None):
        documents = await self._read("finds", where, bookmark)
        filters = where.filters if isinstance(where, AnyOf) else [where]
        found = [each for each in documents.values() if any(one.items() <= each.body.items() for one in filters)]
        return [replace(document, body={}) for document in found[:limit]] if isinstance(where, AnyOf) else found[:limit]

    async def latest_bookmark(self, partition):
        if self._is_strong:
            return None
        await self._send("bookmark", _READ_FAULTS)
        bookmark = str(self._database.latest)
        await self._travel()
        return bookmark

    async def read_across(self, places):
        found = {place: await self.read(*place) for place in places}
        return {place: document for place, document in found.items() if document}

    async def commit(self, partition, operations):
        fault = await self._send("commit", _COMMIT_FAULTS)
        if fault == "lost request":
            raise Doubtful(fault)
        # A commit that was sent is applied even if its sender is cancelled.
        response = await asyncio.shield(self._world.start(self._apply(operations)))
        version = self._database.latest
        await self._travel()
        if fault == "lost response":
            raise Doubtful(fault)
        if isinstance(response, CommitConflict):
            response.bookmark = None if self._is_strong else str(version)
            raise response
        self._session = max(self._session, version)
        return response

    async def _read_separately(self, partition, ids):
        """Read in reverse, because the requests of a table can be answered in any order."""
        return SeparateReads({id: document for id in reversed(ids) if (document := await self.read(partition, id))})

    async def _apply(self, operations):
        await self._travel()
        if self._world.choices.pick(8) == 7:
            await asyncio.sleep(_SLOW_COMMIT)
        try:
            etags = await self._database.commit(operations)
        except CommitConflict as conflict:
            self._world.note(self._name, "conflicts on", operations[conflict.index], "in", operations)
            return conflict
        self._world.note(self._name, f"commits version {self._database.latest}:", operations)
        return etags

    async def _read(self, verb, subject, bookmark):
        oldest = max(self._session, int(bookmark or 0))
        await self._send("read", _READ_FAULTS)
        await self._travel()
        lag = 0 if self._is_strong else among(self._world.choices, _LAGS)
        version = max(oldest, self._database.latest - lag)
        self._world.note(self._name, verb, subject, f"in version {version}")
        await self._travel()
        self._session = max(self._session, version)
        return self._database.versions[version]

    async def _send(self, request, faults):
        fault = self._world.pick_fault(faults)
        if fault:
            self._world.note(self._name, request, "meets the fault:", fault)
        if fault == "cancellation":
            self._world.cancel_an_invocation(after=among(self._world.choices, _LATENCIES))
        if fault == "throttled":
            await self._travel()
            raise TransientFailure(fault)
        return fault

    async def _travel(self):
        await asyncio.sleep(among(self._world.choices, _LATENCIES))
