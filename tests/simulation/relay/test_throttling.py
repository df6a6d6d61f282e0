"""Counts what the relay sends while the database throttles."""

import asyncio

import pytest

from shared.idempotency import WhenRefused
from tests.support.effect_bench import virtual_time

from .deployment import Deployment, no_key, session_id
from .services import Limiter, lease_of

KEY_WAITS = {"when_refused": WhenRefused.KEY_WAITS}
LATE = 420


def throttle_a_share(app, share, seconds):
    app.database.throttle = lambda *_: seconds if app.random.random() < share else 0


@pytest.mark.parametrize(
    ("function", "accounts", "age", "destination", "requests"),
    [
        pytest.param("feed", 300, 0, {}, {"commit": 300}, id="marks"),
        pytest.param("feed", 300, LATE, {}, {"commit": 300, "read": 300}, id="repeated reads"),
        pytest.param("feed", 10, LATE, {}, {"commit": 23, "read_many": 20}, id="repeated queries"),
        pytest.param("feed", 300, 0, KEY_WAITS, {"commit": 300, "read": 300}, id="KEY_WAITS"),
        pytest.param("sweep", 300, LATE, {}, {"commit": 300, "unsent": 5}, id="sweep"),
    ],
)
@virtual_time
async def test_a_throttled_request_is_the_only_one_that_is_repeated(function, accounts, age, destination, requests):
    async with Deployment(**destination) as app:
        await app.produce(number % accounts for number in range(300))
        await asyncio.sleep(age)
        # A page's shared query always fails here, so that each partition is read on its own.
        app.database.throttle = lambda kind, *_: 0.05 if kind == "read_across" or app.random.random() < 0.6 else 0
        app.start(getattr(app, function)(app.worker()))
        await asyncio.sleep(10)

    assert (app.published, app.broker.arrived.total(), app.failed_rounds) == (300, 300, 0)
    assert {kind: app.database.requests[kind] for kind in requests} == requests
    assert all(app.database.throttled[kind] for kind in requests)


@virtual_time
async def test_a_relay_that_is_behind_reads_a_hundred_messages_with_one_query():
    async with Deployment() as app:
        await app.produce(range(300))
        await asyncio.sleep(LATE)
        app.start(app.feed(app.worker()))
        await asyncio.sleep(10)

    assert (app.published, app.broker.arrived.total()) == (300, 300)
    assert [app.database.requests[kind] for kind in ("read_across", "read", "read_many")] == [3, 0, 0]


@virtual_time
async def test_a_throttled_mark_does_not_empty_the_queue_of_send_immediately():
    async with Deployment(send_immediately=True) as app:
        throttle_a_share(app, 0.3, 0.05)
        worker = app.worker()
        for account in range(100):
            await app.consume(worker, account)
        await asyncio.sleep(5)

    assert (app.published, app.database.requests["commit"], app.failed_rounds) == (100, 200, 0)


@pytest.mark.parametrize(("share", "published"), [(0.5, 300), (1, 0)])
@pytest.mark.parametrize("functions", [["feed"], ["sweep"], ["feed", "sweep"]], ids=" and ".join)
@virtual_time
async def test_an_invocation_ends_within_five_minutes(functions, share, published):
    async with Deployment(session_id, **KEY_WAITS) as app:
        await app.produce(range(300))
        await asyncio.sleep(LATE)
        app.database.throttle = lambda kind, *_: 2 if kind != "feed" and app.random.random() < share else 0
        worker = app.worker()
        for function in functions:
            app.start(getattr(app, function)(worker))
        await asyncio.sleep(600)

    assert max(app.invocations) < 300
    assert app.broker.arrived.total() == published


@pytest.mark.parametrize("destination", [{}, KEY_WAITS], ids=["marks", "KEY_WAITS"])
@pytest.mark.parametrize(("share", "since"), [(0.5, 0), (1, 121)], ids=["waiting", "given up"])
@virtual_time
async def test_a_throttled_lease_does_not_delay_another(destination, share, since):
    def throttle(kind, account, _):
        if lease_of(account) == 0:
            return 0.05 if app.random.random() < 0.04 else 0
        return 1 if kind != "feed" and app.random.random() < share else 0

    async with Deployment(**destination) as app:
        worker = app.worker()
        app.database.throttle = throttle
        await app.produce(range(300), lease=1)
        app.start(app.feed(worker, 1))
        await asyncio.sleep(since)

        await app.produce(range(500))
        app.start(app.feed(worker))
        await asyncio.sleep(4)

    assert sum(lease_of(account) == 0 for account, _ in app.broker.arrived) == 500


@pytest.mark.parametrize(
    ("key", "immediately", "instances", "units", "seconds"),
    [
        pytest.param(no_key, False, 8, 5000, 10, id="no key"),
        pytest.param(session_id, False, 8, 5000, 15, id="session ids"),
        pytest.param(no_key, True, 20, 1000, 90, id="send_immediately"),
    ],
)
@virtual_time
async def test_the_relay_keeps_pace_with_a_backlog(key, immediately, instances, units, seconds):
    async with Deployment(key, send_immediately=immediately) as app:
        app.database.throttle = Limiter(units, refills_once_a_second=immediately)
        app.start_consumers(instances)
        app.start(app.feed(app.worker()))
        await asyncio.sleep(5)  # The connections open, and the limiter's reserve is spent.
        committed_before = app.committed
        published_before = app.published
        await asyncio.sleep(seconds)

    committed = app.committed - committed_before
    assert committed > units * seconds / 50
    assert app.database.throttled.total() > committed
    assert app.published - published_before >= 0.9 * committed
