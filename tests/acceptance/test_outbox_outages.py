"""Tests the relays (the functions that send outbox messages) with broker outages, lost leases and two hosts."""

import logging
from collections import defaultdict
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass
from datetime import timedelta
from pathlib import Path

import aiohttp
import pytest
import pytest_asyncio
from azure.cosmos import PartitionKey

from local.demo.database import count_documents
from local.host.host import FunctionsHost
from local.stack import Stack
from local.stack.launcher import ROOT
from shared.idempotency import OutboxMessage
from shared.retail.events import CUSTOMER_EVENTS
from tests.support.clock import ManualClock

from .cable import Cable, proxied
from .desk import Desk
from .orders import SUBSCRIBER_DOCUMENTS, document_counts
from .publishing import counts, events, order_event, publish

pytestmark = pytest.mark.asyncio(loop_scope="module")

APP = Path(__file__).parent / "impatient_app"
LEASE_EXPIRY = timedelta(minutes=2)
"""Advancing a host's clock by this much expires any change feed lease that has not been renewed."""
MAX_RETRY_INTERVAL = timedelta(minutes=1)
"""The maximum interval in the retry policy of the change feed triggers."""
LEASE_RENEWAL = timedelta(seconds=20)
"""Advancing a host's clock by this much makes it renew its change feed leases and look for unowned ones."""
COUNT_OWNED_LEASES = "SELECT VALUE COUNT(1) FROM c WHERE IS_STRING(c.Owner)"
"""Counts the change feed leases that have an owner. Each change feed trigger has one lease."""


@dataclass(frozen=True, slots=True)
class ProxiedApp:
    """The local services and a Functions host. Its app fails an invocation as soon as an outbox send fails."""

    desk: Desk
    broker: Cable
    """The proxy through which every host reaches Service Bus."""
    settings: dict[str, str]
    """The app settings for connecting a host to the services."""
    host: FunctionsHost
    """The host that all tests of this module share."""

    async def until_quiet(self, *others: FunctionsHost) -> None:
        await self.desk.until_quiet(self.host, *others)

    @asynccontextmanager
    async def another_host(self, *, ahead: timedelta = timedelta()) -> AsyncIterator[FunctionsHost]:
        """Start a second Functions host, with its clock set to the first host's time plus `ahead`."""
        host = FunctionsHost(APP, self.settings)
        host.advance_clock(self.host.now() - host.now() + ahead)
        try:
            await host.start()
            yield host
        finally:
            await host.stop()


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def site(tmp_path_factory) -> AsyncIterator[ProxiedApp]:
    """Start the local services and an in-process host that reaches Service Bus through a proxy."""
    logs = tmp_path_factory.mktemp("logs")
    async with (
        AsyncExitStack() as cables,
        Stack.running(host=False, azurite=True, logs=logs) as stack,
        Desk.at(stack) as desk,
    ):
        settings = stack.services.settings() | {"PYTHONPATH": str(ROOT), "WHOLE_APP": str(ROOT / "function_app.py")}
        # One test runs the sweep. A scheduled run at the same moment would send its message a second time.
        settings["AzureWebJobs.sweep_outbox.Disabled"] = "true"
        settings["ServiceBusConnection"], (broker,) = await proxied(cables, settings["ServiceBusConnection"])
        async with FunctionsHost.running(APP, settings) as host:
            yield ProxiedApp(desk, broker, settings, host)


async def test_broker_outage_longer_than_the_retry_budget_loses_no_messages(site, caplog):
    """The invocation fails repeatedly, and the trigger's retry policy repeats it until the broker is back."""
    caplog.set_level(logging.INFO, "local.host")
    desk, ids = site.desk, ["P1-a", "P1-b", "P1-c"]
    before = await counts(desk)
    site.broker.pull()
    await publish(desk, "orders", "P1", *(order_event(id) for id in ids))

    async def retried_three_times() -> bool:
        site.host.advance_clock(MAX_RETRY_INTERVAL)
        return any("relay_orders_outbox: retry 3 of" in each.getMessage() for each in caplog.records)

    await desk.until(retried_three_times)
    assert (await counts(desk), await desk.unsent()) == (before, 3)
    site.broker.plug()

    async def all_sent() -> bool:
        site.host.advance_clock(MAX_RETRY_INTERVAL)
        return not await desk.unsent()

    await desk.until(all_sent)
    await site.until_quiet()
    assert [await document_counts(desk, id) for id in ids] == [SUBSCRIBER_DOCUMENTS] * 3
    assert await counts(desk) - before == {"sent": 6}


async def test_killed_in_the_middle_of_a_send(site):
    """The broker discards the partly received message, and the next worker sends it again."""
    before = await counts(site.desk)
    site.broker.stall_after(100_000)
    await publish(site.desk, "orders", "P2", order_event("P2-a", padding=200_000))

    async def is_stuck() -> bool:
        return site.broker.is_stuck

    await site.desk.until(is_stuck)
    site.host.kill_worker()
    site.broker.plug()
    await site.until_quiet()
    assert await document_counts(site.desk, "P2-a") == SUBSCRIBER_DOCUMENTS
    assert await counts(site.desk) - before == {"sent": 2}


async def test_two_hosts_relay_the_same_messages(site):
    """A second host takes over the change feed lease before the messages are marked as sent, so both send them.

    Each subscriber still processes each message once.
    """
    desk, ids = site.desk, ["P3-a", "P3-b", "P3-c"]
    before = await counts(desk)
    await desk.stack.cosmos.fault(operation="Batch", partition_key="P3", delay_ms=1)  # the first commit succeeds
    await desk.hold_commits("P3")
    await publish(desk, "orders", "P3", *(order_event(id) for id in ids))
    await desk.until_held("P3")

    async def both_have_sent() -> bool:
        # Each order causes three sends: both hosts send the order's event, and a payment event is sent once.
        return (await counts(desk) - before)["sent"] == 3 * len(ids)

    async with site.another_host(ahead=LEASE_EXPIRY) as second:
        await desk.until(both_have_sent)
        await desk.release_all()
        await site.until_quiet(second)

    async def leases_are_back() -> bool:
        site.host.advance_clock(LEASE_RENEWAL)
        return await count_documents(desk.database, ("leases",), COUNT_OWNED_LEASES) == 2

    await desk.until(leases_are_back)
    assert [await document_counts(desk, id) for id in ids] == [SUBSCRIBER_DOCUMENTS] * 3
    assert await counts(desk) - before == {"sent": 9, "dropped": 3}


async def test_backlog_of_thousands_of_messages_is_sent_once_and_in_order(site):
    """Ordering is guaranteed only among messages with the same partition key."""
    desk, keys, each = site.desk, [f"P4-{n}" for n in range(25)], 80
    await desk.hold_feed("customers")
    for key in keys:
        messages = [OutboxMessage(destination=CUSTOMER_EVENTS, body=b"%d" % n, partition_key=key) for n in range(each)]
        await publish(desk, "customers", key, *messages)
    await desk.release_all()
    await site.until_quiet()
    arrived: defaultdict[str, list[int]] = defaultdict(list)
    for event in await events(desk):
        arrived[event.partition_key.decode()].append(int(event.body_as_str()))
    assert arrived == {key: list(range(each)) for key in keys}


async def test_sweep_sends_messages_while_the_leases_are_missing(site, caplog):
    """Without leases the change feed stops, so a fallback timer finds the unsent outbox messages and sends them.

    When the lease container is recreated, the feed is read from the beginning, and nothing is sent twice.
    """
    caplog.set_level(logging.INFO, "local.host")
    desk, ids = site.desk, ["P5-a", "P5-b", "P5-c"]
    before = await counts(desk)
    await publish(desk, "orders", "P5-1", order_event("P5-a"))
    await site.until_quiet()
    await desk.database.delete_container("leases")

    async def feed_has_stopped() -> bool:
        site.host.advance_clock(LEASE_RENEWAL)
        logged = [each.getMessage() for each in caplog.records]
        return any("lease relay-orders" in text and "is gone" in text for text in logged)

    await desk.until(feed_has_stopped)
    # The fallback timer sends only old outbox messages, so use `ManualClock` to give this one a timestamp in the past.
    await publish(desk, "orders", "P5-2", order_event("P5-b"), clock=ManualClock())
    async with (
        aiohttp.ClientSession() as session,
        session.post(f"{site.host.url}/admin/functions/sweep_outbox", json={}) as response,
    ):
        assert response.status == 202

    async def is_swept() -> bool:
        # Processing P5-b publishes a payment event. It stays unsent, because the change feed has stopped and the timer
        # sends only old messages.
        return await document_counts(desk, "P5-b") == SUBSCRIBER_DOCUMENTS and await desk.unsent() == 1

    await desk.until(is_swept)
    await publish(desk, "orders", "P5-3", order_event("P5-c"))
    assert await desk.unsent() == 2
    await desk.database.create_container("leases", PartitionKey("/id"), default_ttl=-1)
    async with site.another_host() as second:
        await site.until_quiet(second)
    assert [await document_counts(desk, id) for id in ids] == [SUBSCRIBER_DOCUMENTS] * 3
    assert await counts(desk) - before == {"sent": 6}
