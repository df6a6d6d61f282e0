"""Implements a Cosmos DB backend for the idemkit library, modelled on idemkit's own DynamoDB backend.

Each idempotency key has one Cosmos DB item, which is created when processing starts (`claim`) and patched when it ends
(`complete`). `check` runs idemkit's conformance suite against this backend.
"""

import asyncio
import math
import secrets
import time
from dataclasses import dataclass, field
from typing import Any

from azure.core import MatchConditions
from azure.cosmos.aio import ContainerProxy
from azure.cosmos.exceptions import (
    CosmosAccessConditionFailedError,
    CosmosResourceExistsError,
    CosmosResourceNotFoundError,
)
from idemkit import ConsumerAction, IdempotentConsumer, QueueConfig
from idemkit.conformance import BackendConformance
from idemkit.core.state import ClaimResult, ClaimResultType, State, StoredRecord

from shared.idempotency import Delivery

from ..messages import DAY
from .order import CACHE_SIZE, document_of

_LOCK_SECONDS = 60.0
"""The broker's message lock duration, as reported to idemkit."""
_POLL_SECONDS = 0.05
_GRACE_SECONDS = 60
"""How long a Cosmos DB item is kept after idemkit's lock on it (the lease) has expired.

While the item exists, a retry can see that an earlier attempt did not finish, instead of treating the key as new.
"""


@dataclass(frozen=True, slots=True)
class CosmosBackend:
    """Stores idemkit's record for each idempotency key in its own partition of the orders container."""

    container: ContainerProxy

    async def claim(
        self, effective_key: str, fingerprint: str, fingerprint_version: int, lease_ttl_seconds: float
    ) -> ClaimResult:
        """Create a record, or return the existing one. An expired record is replaced."""
        while True:
            now = time.time()
            token = secrets.token_hex(16)
            item = {
                "id": effective_key,
                "orderId": effective_key,
                "state": State.CLAIMED.value,
                "fingerprint": fingerprint,
                "fingerprint_version": fingerprint_version,
                "claim_token": token,
                "claimed_at": now,
                "lease_until": now + lease_ttl_seconds,
                "ttl": math.ceil(lease_ttl_seconds) + _GRACE_SECONDS,
            }
            try:
                await self.container.create_item(item)
                return ClaimResult(ClaimResultType.NEW_CLAIMED, _record(item), token)
            except CosmosResourceExistsError:
                pass
            try:
                found = await self.container.read_item(effective_key, effective_key)
                record = _record(found)
                completed = record.state is State.COMPLETED
                if now < record.lease_until:
                    existing = ClaimResultType.ALREADY_COMPLETED if completed else ClaimResultType.ALREADY_CLAIMED
                    return ClaimResult(existing, record)
                await self.container.replace_item(
                    effective_key, item, etag=found["_etag"], match_condition=MatchConditions.IfNotModified
                )
                reclaimed = ClaimResultType.NEW_CLAIMED if completed else ClaimResultType.LEASE_RECLAIMED
                return ClaimResult(reclaimed, _record(item), token)
            except (CosmosResourceNotFoundError, CosmosAccessConditionFailedError):
                continue  # another consumer changed the record first

    async def complete(
        self,
        effective_key: str,
        claim_token: str,
        response_status: int,
        response_headers: dict[str, str],
        response_body: bytes,
        expires_after_seconds: float,
    ) -> bool:
        """Store the result, if the record is still locked with `claim_token`."""
        now = time.time()
        return await self._patch(
            effective_key,
            claim_token,
            state=State.COMPLETED.value,
            completed_at=now,
            lease_until=now + expires_after_seconds,
            ttl=math.ceil(expires_after_seconds) + _GRACE_SECONDS,
            response_status=response_status,
            response_headers=response_headers,
            response_body=response_body.decode("latin-1"),
        )

    async def release(self, effective_key: str, claim_token: str) -> bool:
        """Delete the record, if it is still locked with `claim_token`."""
        try:
            found = await self.container.read_item(effective_key, effective_key)
            if found["claim_token"] != claim_token or found["state"] != State.CLAIMED:
                return False
            await self.container.delete_item(
                effective_key, effective_key, etag=found["_etag"], match_condition=MatchConditions.IfNotModified
            )
        except (CosmosResourceNotFoundError, CosmosAccessConditionFailedError):
            return False
        return True

    async def renew(self, effective_key: str, claim_token: str, lease_ttl_seconds: float) -> bool:
        """Extend the lease, if the record is still locked with `claim_token`."""
        return await self._patch(
            effective_key,
            claim_token,
            lease_until=time.time() + lease_ttl_seconds,
            ttl=math.ceil(lease_ttl_seconds) + _GRACE_SECONDS,
        )

    async def wait_for_completion(self, effective_key: str, timeout_seconds: float) -> StoredRecord | None:
        """Poll until the record is completed. Return None if it is deleted or the timeout passes."""
        until = time.monotonic() + timeout_seconds
        while time.monotonic() < until:
            try:
                record = _record(await self.container.read_item(effective_key, effective_key))
            except CosmosResourceNotFoundError:
                return None
            if record.state is State.COMPLETED:
                return record
            await asyncio.sleep(_POLL_SECONDS)
        return None

    async def _patch(self, key: str, claim_token: str, **fields: Any) -> bool:
        try:
            await self.container.patch_item(
                key,
                key,
                [{"op": "set", "path": f"/{name}", "value": value} for name, value in fields.items()],
                filter_predicate=f"FROM c WHERE c.state = 'CLAIMED' AND c.claim_token = '{claim_token}'",
            )
        except (CosmosResourceNotFoundError, CosmosAccessConditionFailedError):
            return False
        return True


def _record(item: dict[str, Any]) -> StoredRecord:
    return StoredRecord(
        effective_key=item["id"],
        state=State(item["state"]),
        fingerprint=item["fingerprint"],
        fingerprint_version=item["fingerprint_version"],
        claim_token=item["claim_token"],
        claimed_at=item["claimed_at"],
        lease_until=item["lease_until"],
        completed_at=item.get("completed_at"),
        response_status=item.get("response_status"),
        response_headers=item.get("response_headers", {}),
        response_body=item.get("response_body", "").encode("latin-1"),
    )


async def check(container: ContainerProxy) -> None:
    """Raise `AssertionError` if the backend fails idemkit's conformance suite."""
    report = await BackendConformance(CosmosBackend(container)).run()
    assert report.passed, report.report()


@dataclass(slots=True)
class Idemkit:
    """Processes orders with idemkit's queue consumer."""

    container: ContainerProxy
    consumer: IdempotentConsumer = field(init=False)

    def __post_init__(self) -> None:
        self.reset()

    def reset(self) -> None:
        """Create a new idemkit consumer, so that its in-process cache is empty."""
        config = QueueConfig(
            dedup_id=lambda delivery: delivery.message_id,
            receive_count=lambda delivery: delivery.attempt,
            validation_fingerprint=lambda delivery: delivery.body,
            visibility_timeout_seconds=_LOCK_SECONDS,
            expires_after_seconds=DAY.seconds,
            cache_result=True,
            use_local_cache=True,
            local_cache_max_items=CACHE_SIZE,
        )
        self.consumer = IdempotentConsumer(backend=CosmosBackend(self.container), config=config, handler=self._place)

    async def consume(self, delivery: Delivery) -> None:
        result = await self.consumer.dispatch(delivery)
        assert result.action is ConsumerAction.ACK, result.error

    async def _place(self, delivery: Delivery) -> dict[str, str]:
        document = document_of(delivery)
        await self.container.create_item(document)
        return {"orderId": document["orderId"]}
