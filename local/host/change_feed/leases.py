"""Leases: who reads which range of a change feed, and where the next reader begins.

Sources: `DocumentServiceLeaseCore.cs`, `DocumentServiceLeaseManagerCosmos.cs`, `DocumentServiceLeaseUpdaterCosmos.cs`,
`DocumentServiceLeaseStoreCosmos.cs` and `BootstrapperCore.cs` of .NET's Cosmos SDK.
"""

import logging
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import UTC, datetime, timedelta
from typing import Any

from azure.core import MatchConditions
from azure.cosmos.aio import ContainerProxy
from azure.cosmos.exceptions import CosmosAccessConditionFailedError, CosmosResourceExistsError
from azure.cosmos.exceptions import CosmosResourceNotFoundError as NotFound

from ..clock import Clock

# How long a host that makes the leases keeps others from doing the same, and how long those wait.
LOCK_TIME = timedelta(seconds=30)
LOCK_PAUSE = timedelta(seconds=15)
# How often an update is tried again that another one has overtaken.
RETRIES = 5
# Of leases by partition key range, and of the latest-version mode.
_VERSION, _MODE = 0, "Incremental Feed"

_log = logging.getLogger(__name__)


class LeaseLost(Exception):
    """Another host has the lease, or it is gone: nothing may be checkpointed any more."""


@dataclass(frozen=True, slots=True)
class Lease:
    """One lease document."""

    id: str
    # Number of the range.
    token: str
    feed_range: Mapping[str, Any]
    # Name of the host's instance, None when free.
    owner: str | None
    # Where to go on; None until the first page was handed over successfully.
    continuation: str | None
    # The last change of the lease, by the clock of the host that made it; None only before it is first stored.
    timestamp: datetime | None
    etag: str

    def document(self) -> dict[str, Any]:
        """As it is stored."""
        bounds = self.feed_range["Range"]
        return {
            "id": self.id,
            "version": _VERSION,
            "LeaseToken": self.token,
            "FeedRange": {"Range": {"min": bounds["min"], "max": bounds["max"]}},
            "Owner": self.owner,
            "ContinuationToken": self.continuation,
            "properties": {},
            "Mode": _MODE,
            "timestamp": self.timestamp and self.timestamp.astimezone(UTC).isoformat().replace("+00:00", "Z"),
        }

    @staticmethod
    def read(document: Mapping[str, Any]) -> "Lease":
        """A stored lease."""
        return Lease(
            document["id"],
            document["LeaseToken"],
            # .NET stores only the bounds. The Python SDK also needs to know which of them belong to the range.
            {"Range": {**document["FeedRange"]["Range"], "isMinInclusive": True, "isMaxInclusive": False}},
            document["Owner"],
            document["ContinuationToken"],
            datetime.fromisoformat(document["timestamp"])
            if document["timestamp"]
            else datetime.fromtimestamp(document["_ts"], UTC),
            document["_etag"],
        )


class Leases:
    """The leases of one processor: those whose ids begin with its prefix."""

    def __init__(self, container: ContainerProxy, prefix: str, owner: str, clock: Clock) -> None:
        self._container = container
        self._prefix = prefix
        self._owner = owner
        self._clock = clock

    async def create_missing(self, ranges: Sequence[Mapping[str, Any]]) -> None:
        """Makes a lease for each range, once for all hosts together. Raises the SDK's errors."""
        while not await self._exists(f"{self._prefix}.info"):
            lock = {"id": f"{self._prefix}.lock", "ttl": int(LOCK_TIME.total_seconds())}
            if not await self._create(lock):
                _log.info("another host makes the leases %s", self._prefix)
                await self._clock.sleep_until(self._clock.now() + LOCK_PAUSE)
                continue
            try:
                for number, feed_range in enumerate(ranges):
                    token = str(number)
                    lease = Lease(f"{self._prefix}..{token}", token, feed_range, None, None, None, "")
                    await self._create(lease.document())
                await self._create({"id": f"{self._prefix}.info"})
            finally:
                await self._delete(lock["id"])

    async def all(self) -> list[Lease]:
        """Every lease of the processor. Raises the SDK's errors."""
        query = "SELECT * FROM c WHERE STARTSWITH(c.id, @prefix)"
        parameters: list[dict[str, object]] = [{"name": "@prefix", "value": f"{self._prefix}.."}]
        found = self._container.query_items(query, parameters=parameters, continuation_token_limit=4)
        return [Lease.read(each) async for each in found]

    async def acquire(self, lease: Lease) -> Lease:
        """Takes the lease. Raises LeaseLost when somebody else was quicker, and the SDK's errors."""
        return await self._update(lease, lease.owner, lambda current: replace(current, owner=self._owner))

    async def renew(self, lease: Lease) -> Lease:
        """Says that this host is alive. Raises LeaseLost and the SDK's errors."""
        return await self._update(await self._read(lease), self._owner, lambda current: current)

    async def checkpoint(self, lease: Lease, continuation: str) -> Lease:
        """Moves the place where the next reader begins. Raises LeaseLost and the SDK's errors."""
        return await self._update(lease, self._owner, lambda current: replace(current, continuation=continuation))

    async def release(self, lease: Lease) -> None:
        """Gives the lease to whoever wants it. Raises LeaseLost and the SDK's errors."""
        await self._update(await self._read(lease), self._owner, lambda current: replace(current, owner=None))

    async def _update(self, lease: Lease, expected_owner: str | None, change: Callable[[Lease], Lease]) -> Lease:
        for _ in range(RETRIES + 1):
            if lease.owner != expected_owner:
                raise LeaseLost(f"lease {lease.id} was taken over by {lease.owner}")
            changed = replace(change(lease), timestamp=self._clock.now())
            try:
                stored = await self._container.replace_item(
                    lease.id, changed.document(), etag=lease.etag, match_condition=MatchConditions.IfNotModified
                )
            except CosmosAccessConditionFailedError:
                lease = await self._read(lease)
            except NotFound as error:
                raise LeaseLost(f"lease {lease.id} is gone") from error
            else:
                return Lease.read(stored)
        raise LeaseLost(f"lease {lease.id} is changed again and again by others")

    async def _read(self, lease: Lease) -> Lease:
        try:
            return Lease.read(await self._container.read_item(lease.id, lease.id))
        except NotFound as error:
            raise LeaseLost(f"lease {lease.id} is gone") from error

    async def _exists(self, document_id: str) -> bool:
        try:
            await self._container.read_item(document_id, document_id)
        except NotFound:
            return False
        return True

    async def _create(self, document: dict[str, Any]) -> bool:
        try:
            await self._container.create_item(document)
        except CosmosResourceExistsError:
            return False
        return True

    async def _delete(self, document_id: str) -> None:
        try:
            await self._container.delete_item(document_id, document_id)
        except NotFound:
            _log.debug("the lock %s has expired", document_id)
