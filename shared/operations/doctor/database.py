"""Checks the app's containers and tables, their transactional batches, and the change feed lease container.

Test documents are written to a partition of their own and deleted afterwards.
"""

from collections.abc import Iterator, Sequence
from datetime import UTC, datetime
from functools import partial
from http import HTTPStatus
from typing import cast
from uuid import uuid4

from azure.cosmos.exceptions import CosmosHttpResponseError, CosmosResourceNotFoundError

from ...app import Service
from ...app.once.declaration import DEFAULT_TABLE
from ...idempotency import Conflict, Create, Delete, PreconditionFailed, Replace, Store
from ...idempotency.database.partition_key import PartitionKey
from ...idempotency.documents.pages import Order, SortedStore
from ..environment.services import Services
from .checks import Check, CheckFailed, CheckWarning, Role

_READER = Role(Service.COSMOS, "Cosmos DB Built-in Data Reader")
_WRITER = Role(Service.COSMOS, "Cosmos DB Built-in Data Contributor")
_TABLES = Role(Service.STORAGE, "Storage Table Data Contributor")
_SKEW_SECONDS = 5.0
"""The largest accepted clock skew between this machine and the database.

While a handler makes an external call, its worker holds a lease on the message. Other workers compare the lease's
expiry time with their own clocks, so the clocks must agree.
"""


def checks(services: Services) -> Iterator[Check]:
    for name, store in services.runtime.stores.items():
        fit = "has its partition key, TTL enabled, one write region and a supported consistency level"
        kind, reader, writer = "container", _READER, _WRITER
        check = partial(_check_container, services, name)
        if name in services.runtime.declarations.tables:
            fit = "is accessible, and is created on first use" if name == DEFAULT_TABLE.name else "exists"
            kind, reader, writer = "table", _TABLES, _TABLES
            check = partial(_check_settings, store)
        yield Check(f"{kind} {name} {fit}", reader, check)
        if (described := services.topology.containers.get(name)) and (seconds := described.default_ttl):
            what = f"container {name} has a default time to live of {seconds} s"
            yield Check(what, _READER, partial(_check_default_ttl, services, name, seconds))
        if described and (paths := described.indexed_paths):
            what = f"container {name} indexes the paths that the app needs"
            yield Check(what, _READER, partial(_check_indexes, store, paths))
        safe = "batches are atomic, ETags are enforced, clocks agree"
        # A batch needs several documents in one partition, which is impossible if the partition key includes the id.
        if not PartitionKey.parse(store.partition_property).includes_id:
            yield Check(f"{kind} {name}: {safe}", writer, partial(_check_commits, services, name))
    if services.runtime.relays:
        yield Check(
            f"container {services.topology.lease_container} can hold change feed leases",
            _READER,
            partial(_check_lease_container, services),
        )


async def _check_container(services: Services, container: str) -> None:
    await _check_settings(services.runtime.stores[container])
    properties = await services.queries(container).properties()
    if properties["partitionKey"].get("version", 1) == 1:
        raise CheckWarning(
            "Its partition key has version 1, so values with the same first 101 bytes share a partition, and their "
            "documents can collide. If values can be longer, move to a container with large partition keys (version 2)."
        )


async def _check_settings(store: Store) -> None:
    """Read one document from the container. The first read makes `store` validate the container's settings."""
    await store.read(PartitionKey.parse(store.partition_property).placeholder("doctor"), "doctor")


async def _check_default_ttl(services: Services, container: str, described: int) -> str:
    try:
        found = (await services.queries(container).properties()).get("defaultTtl") or -1
    except CosmosResourceNotFoundError:
        raise CheckFailed("It does not exist. Create it, or run `azd provision --no-state`.") from None
    if found != described:
        had, entry = (f"{found} s", f"set defaultTtl to {found}") if found > 0 else ("none", "remove defaultTtl")
        raise CheckFailed(f"It has {had}, and provisioning would change that. To keep it, {entry} in topology.json.")
    return "the library's own documents do not use it"


async def _check_indexes(store: Store, paths: Sequence[str]) -> None:
    """Sort an empty partition by each path. Cosmos DB refuses that without an index, so no policy has to be parsed."""
    await _check_settings(store)  # A request that the container refuses for another reason fails here.
    partition = PartitionKey.parse(store.partition_property).placeholder("doctor")

    missing = []
    for path in paths:
        order = Order(path.removesuffix("/?").split("/")[1:], descending=False)
        try:
            await cast(SortedStore, store).find_sorted(partition, {}, order, limit=1)
        except CosmosHttpResponseError as error:
            if error.status_code != HTTPStatus.BAD_REQUEST:
                raise
            missing.append(path)

    if missing:
        raise CheckFailed(
            f"It has no index for {', '.join(missing)}, so queries that sort by such a field fail, and filters scan. "
            "Include each path in its indexing policy, or run `azd provision --no-state` if the templates created it."
        )


async def _check_commits(services: Services, container: str) -> None:
    store = services.runtime.stores[container]
    await _check_settings(store)  # connect first, so that the connection time is not measured as clock skew
    probe, now = f"doctor-{uuid4()}", datetime.now(UTC)
    partition, one, two = PartitionKey.parse(store.partition_property).placeholder(probe), f"{probe}-1", f"{probe}-2"
    first, second = ({"id": id, "type": "probe"} for id in (one, two))
    [etag] = await store.commit(partition, [Create(one, first, ttl=60)])
    committed = datetime.now(UTC)  # A throttled commit can take seconds.
    try:
        for document in await services.queries(container).newest(partition, 1):
            nearest = min(max(document.written_at, now), committed)
            skew = (document.written_at - nearest).total_seconds()
            if abs(skew) > _SKEW_SECONDS:
                raise CheckFailed(f"The database is {skew:.0f} s ahead of this machine. Synchronize the clock.")
        try:
            await store.commit(partition, [Create(two, second, ttl=60), Create(one, first, ttl=60)])
            raise CheckFailed("A document could be created twice.")
        except Conflict:
            if await store.read(partition, two):
                raise CheckFailed("Part of a failed batch was written.") from None
        await store.commit(partition, [Replace(one, first, etag, ttl=60)])
        try:
            await store.commit(partition, [Replace(one, first, etag, ttl=60)])
            raise CheckFailed("A write with a stale ETag succeeded.")
        except PreconditionFailed:
            pass
    finally:
        if left := await store.read(partition, one):
            await store.commit(partition, [Delete(one, left.etag)])


async def _check_lease_container(services: Services) -> None:
    """Check the change feed lease container. The Functions host can create it only when using an account key."""
    try:
        properties = await services.queries(services.topology.lease_container).properties()
    except CosmosResourceNotFoundError:
        raise CheckFailed(
            "It does not exist, so the outbox relay cannot run. Create it, or run `azd provision --no-state`."
        ) from None
    if (paths := properties["partitionKey"]["paths"]) != ["/id"]:
        raise CheckFailed(f"It is partitioned by {', '.join(paths)}, not by /id. Recreate it.")
    if (seconds := properties.get("defaultTtl") or -1) > 0:
        raise CheckFailed(f"Leases expire after {seconds} s, which restarts the change feed. Turn TTL off.")
