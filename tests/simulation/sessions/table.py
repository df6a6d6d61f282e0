"""The two requests that `TableStore` sends to Table storage, answered in virtual time."""

from itertools import count

from shared.idempotency import TransientFailure
from shared.stores.table_rows import Row
from tests.support.effect_bench import LoopClock

_MAX_ACTIONS = 100


class ServiceError(Exception):
    def __init__(self, status_code, error_code, index=0):
        super().__init__(error_code)
        self.status_code, self.error_code, self.index = status_code, error_code, index


class _Entity(dict):
    metadata: dict


class Table:
    def __init__(self):
        self.rows = {}
        self._etags = count()

    def submit(self, actions):
        """Return the written rows."""
        keys = [(row["PartitionKey"], row["RowKey"]) for _, row, _ in actions]
        if len(keys) > _MAX_ACTIONS or len(set(keys)) < len(keys):
            raise ServiceError(400, "InvalidInput")
        for index, (kind, _, options) in enumerate(actions):
            self._check(index, kind, self.rows.get(keys[index]), options.get("etag"))

        written = []
        for key, (kind, properties, _) in zip(keys, actions, strict=True):
            row = Row(properties, f"e{next(self._etags)}", LoopClock().now())
            written.append(row)
            if kind == "delete":
                del self.rows[key]
            else:
                self.rows[key] = row
        return written

    def _check(self, index, kind, stored, etag):
        if kind == "create" and stored:
            raise ServiceError(409, "EntityAlreadyExists", index)
        if kind in ("update", "delete") and not stored:
            raise ServiceError(404, "ResourceNotFound", index)
        if etag and etag != stored.etag:
            raise ServiceError(412, "UpdateConditionNotSatisfied", index)


class TableClient:
    """Replaces the SDK's client, and is as unreliable as its `Connection`."""

    table_name = "steps"
    url = "https://steps.table.invalid"

    def __init__(self, connection, database):
        self._connection, self._database = connection, database

    async def get_entity(self, partition_key, row_key):
        await self._send()
        row = self._database.table.rows.get((partition_key, row_key))
        await self._connection.receive()
        if row is None:
            raise ServiceError(404, "ResourceNotFound")
        entity = _Entity(row.properties)
        entity.metadata = {"etag": row.etag, "timestamp": row.written_at}
        return entity

    async def submit_transaction(self, actions, retry_total):
        await self._send()
        rows = self._database.submit(actions)
        await self._connection.receive()
        if self._connection.fails():
            raise ConnectionError("The response was lost.")
        return [{"etag": row.etag} for row in rows]

    async def _send(self):
        try:
            await self._connection._send()
        except TransientFailure:
            raise ServiceError(429, "TooManyRequests") from None
