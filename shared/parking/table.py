"""Stores each parked event (a rejected event saved for an operator) as a row in Azure Table storage.

If the event's body or metadata is too large for the row, it is written to a blob before the row is written.

DESIGN.md#parking explains the design. Errors are classified by status code and exception class, never by
their text.

A table can be searched by reason, partition and consumer, which blobs and a second event hub cannot, and a hub's events
expire. A Service Bus queue would be a second broker, whose Standard tier allows only 256 KB for a message.
"""

import asyncio
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import asynccontextmanager, suppress
from typing import Any

from azure.core import MatchConditions
from azure.core.exceptions import (
    AzureError,
    ClientAuthenticationError,
    HttpResponseError,
    ResourceExistsError,
    ResourceModifiedError,
    ResourceNotFoundError,
)

from ..idempotency import TransientFailure
from ..network.tokens import token_problem
from ..transports.parking import ParkedEvent
from .rows import Row, reopened, row_of, row_with_time
from .storage_account import Clients, import_sdks

_SECONDS = 10.0
"""The timeout for one write. It is generous: writing up to 1 MB normally takes tens of milliseconds."""
_REFUSED = frozenset({400, 405, 411, 412, 413, 414, 416})
"""Status codes for an invalid request. They indicate a bug, and a retry would fail again.

Every other failure is treated as transient, because it either clears up or an operator can fix it while the trigger
keeps retrying. Examples are a missing role assignment, a firewall rule and a table that is being deleted.
"""
_DENIED = frozenset({401, 403})
_CHECK_ACCESS = (
    "Check the storage connection, the firewall and the roles Storage Table Data Contributor and Storage Blob Data "
    "Contributor."
)


class TableParkingLot:
    """Saves rejected events in a storage account. Implements the `ParkingLot` protocol.

    It connects when it saves its first event, and must be used from one event loop.

    The table and the blob container are created when a write finds them missing.
    """

    def __init__(self, connect: Callable[[], Clients], *, seconds: float = _SECONDS) -> None:
        """`connect` creates the clients. `seconds` is the timeout for each write.

        If `connect` raises any exception, `park` raises `TransientFailure`, because the event is not at fault. The next
        call to `park` connects again. The `TransientFailure` reports only the class name of an unexpected exception.
        """
        self._connect = connect
        self._seconds = seconds
        self._clients: Clients | None = None

    async def park(self, event: ParkedEvent) -> bool:
        """Save the event for an operator. Return False if it was already saved and has not been reopened."""
        if self._clients is None:
            await asyncio.to_thread(import_sdks)
            self._clients = self._clients or self._connected()
        row = row_of(event)
        existing = await self._write(self._clients, row)
        if existing is not None and _is_other_event(existing, row):
            row = row_with_time(event)
            existing = await self._write(self._clients, row)
        if existing is not None and existing.get("State") and event.reopens:
            async with self._deadline(self._clients, "row"):
                return await _reopen(self._clients, row)
        return existing is None

    async def close(self) -> None:
        """Close the connections. Tests need this; a worker keeps them open until it exits."""
        if self._clients:
            await self._clients.close()

    def _connected(self) -> Clients:
        try:
            return self._connect()
        except TransientFailure:
            raise
        except Exception as error:
            raise TransientFailure(
                f"Storage for parked events could not be opened: {type(error).__name__}. Check its connection."
            ) from error

    async def _write(self, clients: Clients, row: Row) -> Mapping[str, Any] | None:
        for name, content in row.blobs.items():
            await self._write_blob(clients, name, content)
        return await self._write_row(clients, row)

    async def _write_blob(self, clients: Clients, name: str, content: bytes) -> None:
        async with self._deadline(clients, "blob"):
            # Overwriting is safe because a blob's name is derived from the event that it holds.
            try:
                await clients.container.upload_blob(name, content, overwrite=True)
            except ResourceNotFoundError:
                with suppress(ResourceExistsError):  # another worker created it first
                    await clients.container.create_container()
                await clients.container.upload_blob(name, content, overwrite=True)

    async def _write_row(self, clients: Clients, row: Row) -> Mapping[str, Any] | None:
        async with self._deadline(clients, "row"):
            try:
                return await _insert(clients, row)
            except ResourceNotFoundError:
                with suppress(ResourceExistsError):  # another worker created it first
                    await clients.table.create_table()
                return await _insert(clients, row)

    @asynccontextmanager
    async def _deadline(self, clients: Clients, what: str) -> AsyncIterator[None]:
        try:
            async with asyncio.timeout(self._seconds):
                yield
        except (AzureError, OSError) as error:
            if problem := token_problem(error, clients.sign_in):
                raise TransientFailure(f"The {what} of a parked event was not written: {problem}") from error

            status = error.status_code if isinstance(error, HttpResponseError) else None
            if status in _REFUSED and not isinstance(error, ClientAuthenticationError):
                raise
            cause = f"status {status}" if status else f"no response ({type(error).__name__})"
            message = f"The {what} of a parked event was not written: {cause}."
            if status in _DENIED or isinstance(error, ClientAuthenticationError):
                message = f"{message} {_CHECK_ACCESS} {clients.sign_in}".rstrip()
            raise TransientFailure(message) from error


def _is_other_event(existing: Mapping[str, Any], row: Row) -> bool:
    """Whether the two were enqueued at different times, which at one position means that the hub was recreated."""
    before, now = existing.get("EnqueuedAt"), row.entity.get("EnqueuedAt")
    return bool(before and now and before != now)


async def _insert(clients: Clients, row: Row) -> Mapping[str, Any] | None:
    """Insert the row and return None, or return the existing row, which is kept with any notes from operators.

    A 409 does not prove that the row exists, because a table that is being deleted also returns 409. So the row is read
    to confirm it.
    """
    try:
        await clients.table.create_entity(row.entity)
    except ResourceExistsError:
        keys = row.entity["PartitionKey"], row.entity["RowKey"]
        return await clients.table.get_entity(*keys, select=["RowKey", "EnqueuedAt", "State"])
    return None


async def _reopen(clients: Clients, row: Row) -> bool:
    """Replace a resubmitted or discarded row. Return False if another worker has reopened it first."""
    from azure.data.tables import UpdateMode  # `import_sdks` has imported the package.

    while True:
        settled = await clients.table.get_entity(row.entity["PartitionKey"], row.entity["RowKey"])
        if not settled.get("State"):
            return False
        with suppress(ResourceModifiedError):
            await clients.table.update_entity(
                reopened(settled, row),
                UpdateMode.REPLACE,
                etag=settled.metadata["etag"],
                match_condition=MatchConditions.IfNotModified,
            )
            return True
