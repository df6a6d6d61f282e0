"""A container whose replicas can lag, or a table, and one process's unreliable connection to it."""

from collections import Counter, defaultdict
from urllib.parse import unquote

from shared.idempotency import CommitConflict, Doubtful, TransientFailure
from shared.idempotency.database.store import Traits
from shared.operations.environment.cosmos_queries import Stored
from shared.stores.late import LateStore
from shared.stores.memory import MemoryStore
from shared.stores.table import TableStore
from tests.support.effect_bench import LoopClock

from .table import ServiceError, Table, TableClient

_LATENCY = 0.01
_LAGS = (0, 0, 1, 9)
"""How many commits a replica can be behind."""


class Database:
    def __init__(self, kind, on_commit, partition_key="session"):
        """`on_commit` receives the partition and the documents that a commit has written."""
        self.is_lagging = kind == "lagging"
        self.table = Table() if kind == "table" else None
        self.partition_key = partition_key
        self.versions = defaultdict(lambda: [{}])
        """All past states of each partition."""
        self.written_at = {}
        """The `_ts` of each ETag, in whole seconds."""
        self.conflicts = Counter()
        """How many commits have failed at each document id."""
        self._on_commit = on_commit
        self._store = MemoryStore(partition_key, LoopClock())

    def documents(self, partition):
        return self.versions[partition][-1]

    async def commit(self, partition, operations):
        try:
            etags = await self._store.commit(partition, operations)
        except CommitConflict as conflict:
            self.conflicts[operations[conflict.index].id] += 1
            raise
        ids = list(dict.fromkeys(operation.id for operation in operations))
        self._add_version(partition, dict.fromkeys(ids) | await self._store.read_many(partition, ids))
        return etags

    def submit(self, actions):
        """Run a transaction on the table, and return its rows."""
        try:
            rows = self.table.submit(actions)
        except ServiceError as error:
            self.conflicts[actions[error.index][1]["RowKey"]] += 1
            raise
        now = LoopClock().now()
        changed = {_decoded(row.properties["RowKey"].removeprefix("~")): row.document(now) for row in rows}
        self._add_version(_decoded(rows[0].properties["PartitionKey"]), changed)
        return rows

    def _add_version(self, partition, changed):
        """In `changed`, a deleted document is None."""
        written = list(filter(None, changed.values()))
        self.written_at |= {document.etag: int(LoopClock().now().timestamp()) for document in written}
        documents = self.documents(partition) | changed
        self.versions[partition].append({id: document for id, document in documents.items() if document})
        self._on_commit(partition, written)


def _decoded(key):
    return unquote(key.replace("~", "%"))


def _opened_late(store):
    async def open_store():
        return store

    return LateStore(open_store, store.partition_property)


class Connection:
    """The `Store` of one process, unless the database is a table. It reads at least what it has seen or committed."""

    traits = Traits()

    def __init__(self, world, failure_rate=0):
        self._world, self._database, self._failure_rate = world, world.database, failure_rate
        self._seen = defaultdict(int)
        self.partition_property = world.database.partition_key

    def store(self):
        """Return the store that uses this connection. The app wraps a table once to open it, and once for settings."""
        if self._database.table is None:
            return self
        client = TableClient(self, self._database)
        table = TableStore(table=client, partition_property=self.partition_property, clock=LoopClock())
        return _opened_late(_opened_late(table))

    async def read(self, partition, id, *, bookmark=None):
        documents = await self._read(partition, bookmark)
        return documents.get(id)

    async def read_many(self, partition, ids, *, bookmark=None):
        documents = await self._read(partition, bookmark)
        return {id: documents[id] for id in ids if id in documents}

    async def read_across(self, places):
        partitions = dict.fromkeys(partition for partition, _ in places)
        documents = {partition: await self._read(partition, None) for partition in partitions}
        return {(partition, id): documents[partition][id] for partition, id in places if id in documents[partition]}

    async def query(self, matches, ids=None):
        """Return the matching documents of all partitions, with their system fields."""
        found = []
        for partition in list(self._database.versions):
            documents = await self._read(partition, None)
            for document in filter(None, map(documents.get, ids or documents)):
                if matches(document.body):
                    system = {"_etag": document.etag, "_ts": self._database.written_at[document.etag]}
                    found.append(Stored("steps", partition, {**document.body, **system}))
        return found

    async def latest_bookmark(self, partition):
        if not self._database.is_lagging:
            return None
        await self._world.travel(_LATENCY)
        return str(self._latest(partition))

    async def commit(self, partition, operations):
        await self._send()
        try:
            etags = await self._database.commit(partition, operations)
        except CommitConflict as conflict:
            conflict.bookmark = str(self._latest(partition)) if self._database.is_lagging else None
            raise
        version = self._latest(partition)
        await self.receive()
        if self.fails():
            raise Doubtful("The response was lost.")
        self._seen[partition] = max(self._seen[partition], version)
        return etags

    async def _read(self, partition, bookmark):
        await self._send()
        lag = self._world.random.choice(_LAGS) if self._database.is_lagging else 0
        version = max(self._seen[partition], int(bookmark or 0), self._latest(partition) - lag)
        self._seen[partition] = version
        await self.receive()
        return self._database.versions[partition][version]

    async def _send(self):
        await self._world.travel(_LATENCY)
        if self.fails():
            raise TransientFailure("Throttled.")

    async def receive(self):
        await self._world.travel(_LATENCY)

    def fails(self):
        return self._world.random.random() < self._failure_rate

    def _latest(self, partition):
        return len(self._database.versions[partition]) - 1
