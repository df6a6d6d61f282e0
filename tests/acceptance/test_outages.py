"""Tests that an Event Hubs partition waits during a storage or database outage, and loses no events."""

import logging
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack
from dataclasses import dataclass

import pytest
import pytest_asyncio

from local.host.host import FunctionsHost
from local.stack import Stack
from local.stack.launcher import ROOT

from .cable import Cable, proxied
from .desk import Desk
from .movements import expected_level, level, movements
from .stream import Stream

pytestmark = pytest.mark.asyncio(loop_scope="module")


@dataclass(frozen=True, slots=True)
class ProxiedApp:
    """An app that reaches storage and the database through proxies that a test can disconnect."""

    desk: Desk
    stream: Stream
    storage: list[Cable]
    database: Cable

    async def until_read(self) -> None:
        """Wait until every partition is checkpointed at its last event."""

        async def done() -> bool:
            partitions = (await self.desk.stack.event_hubs.statistics())[self.stream.hub].partitions
            checkpoints = await self.stream.checkpoints()
            return all(checkpoints.get(p.id, -1) == p.last_sequence_number for p in partitions)

        await self.desk.until(done)


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def shared_site(tmp_path_factory) -> AsyncIterator[ProxiedApp]:
    """Start the local services and an in-process host, with proxies in front of storage and the database."""
    logs = tmp_path_factory.mktemp("logs")
    async with AsyncExitStack() as cables, Stack.running(host=False, azurite=True, logs=logs) as stack:
        settings = stack.services.settings()
        settings["AzureWebJobsStorage"], storage = await proxied(cables, settings["AzureWebJobsStorage"])
        settings["CosmosConnection"], (database,) = await proxied(cables, settings["CosmosConnection"])
        async with (
            FunctionsHost.running(ROOT, settings),
            Desk.at(stack) as desk,
            Stream.at(desk, "stock-movements") as stream,
        ):
            yield ProxiedApp(desk, stream, storage, database)


@pytest.fixture
def site(shared_site: ProxiedApp) -> ProxiedApp:
    """Reconnect all proxies, in case the previous test failed during an outage."""
    for cable in (*shared_site.storage, shared_site.database):
        cable.plug()
    return shared_site


async def test_storage_outage_holds_the_checkpoint_until_the_event_is_parked(site):
    """An invalid event cannot be saved for an operator (parked) while storage is down, so its batch is retried.

    The batch also has a valid event, which is committed during the outage and applied only once.
    """
    await site.stream.send("A1", movements("A1", 1))
    await site.until_read()
    for cable in site.storage:
        cable.pull()
    refused = sum(cable.refused for cable in site.storage)
    good = movements("A1", 2)[1]
    await site.stream.send("A1", [("A1-bad", b"A1 is broken"), good])

    async def parking_was_tried() -> bool:
        written = await level(site.desk, "A1") == expected_level(2)
        return written and sum(cable.refused for cable in site.storage) > refused

    await site.desk.until(parking_was_tried)
    assert await site.stream.parked("A1") == []
    for cable in site.storage:
        cable.plug()
    await site.until_read()
    assert [row["Reason"] for row in await site.stream.parked("A1")] == ["Malformed"]
    assert await level(site.desk, "A1") == expected_level(2)


async def test_database_outage_longer_than_the_retry_budget_loses_no_events(site, caplog):
    """The invocation fails, and the trigger's retry policy repeats the batch until the database is back."""
    caplog.set_level(logging.INFO, "local.host")
    await site.stream.send("A2", movements("A2", 3))
    await site.until_read()
    site.database.pull()
    await site.stream.send("A2", movements("A2", 10))

    async def host_has_retried() -> bool:
        return any(
            "record_movement" in record.getMessage() and "retr" in record.getMessage() for record in caplog.records
        )

    await site.desk.until(host_has_retried)
    assert await level(site.desk, "A2") == expected_level(3)
    site.database.plug()
    await site.until_read()
    assert await level(site.desk, "A2") == expected_level(10)
    assert await site.stream.parked("A2") == []
