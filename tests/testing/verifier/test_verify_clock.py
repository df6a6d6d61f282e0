"""A handler may store `work.origin.at`, although faults and races give each of its runs another time."""

import itertools
from datetime import UTC, datetime, timedelta
from uuid import uuid4

import pytest
from idempotent_consumers import Effect, Occurrence, Refused
from idempotent_consumers.testing import Harness, Tick, verify

from shared.testing.calls import INVOCATION

from ..apps import TWO, bank, body, failure, queue_app, real_call

ONE = [("in", body())]
NOW = datetime(2100, 1, 1, tzinfo=UTC)
PAY = [Effect(name="pay")]


async def appends(message: dict, work):
    log = await work.get("log") or {"id": "log", "times": []}
    work.upsert(log | {"times": [*log["times"], work.origin.at]})


def stores_from_a_thread(message: dict, work):
    work.create({"id": str(message["cents"]), "expires": work.origin.at + timedelta(days=1)})


async def refuses_a_second_order(message: dict, work):
    """A copy runs later than the original, and its rejection commits the fence."""
    if await work.find({"type": "order"}):
        raise Refused("There is an order.")
    work.create({"id": str(message["cents"]), "type": "order", "at": work.origin.at})


async def refuses_after_a_deadline(message: dict, work):
    if work.origin.at > NOW:
        raise Refused("It is too late.")
    work.create({"id": str(message["cents"])})


async def pays(message: dict, work):
    await work.effect("pay", real_call, request=message)
    work.create({"id": str(message["cents"]), "at": work.origin.at})


@pytest.mark.parametrize(
    ("handler", "options"),
    [
        (appends, {}),
        (stores_from_a_thread, {}),
        (refuses_a_second_order, {}),
        (refuses_after_a_deadline, {}),
        (pays, {"effects": PAY}),
    ],
    ids=lambda value: getattr(value, "__name__", ""),
)
async def test_a_handler_that_uses_the_time_passes(handler, options):
    result = await verify(queue_app(handler, **options), TWO, now=NOW, schedules=30)
    assert len(result.faults) == 5


async def test_a_copy_that_runs_after_the_commit_does_not_change_the_expected_time():
    app, options = bank()
    later = app.queue("later")

    @app.on_queue("in", **options, publishes=[later])
    async def order(message: dict, work):
        await refuses_a_second_order(message, work)
        work.publish(later.message(body(at=work.origin.at), delay=timedelta(days=1)))

    app.on_queue(later, **options)(appends)

    assert (await verify(app, ONE, schedules=100)).outcomes["Duplicate"]


async def test_the_time_of_a_run_counts_as_committed_only_with_its_commit_and_not_with_its_claim():
    times = []

    async def handler(message: dict, work):
        await pays(message, work)
        committed = INVOCATION.get().committed_times
        times.extend([dict(committed), committed])

    await Harness(queue_app(handler, effects=PAY), now=NOW).send("in", body())
    after_claim, after_commit = times
    assert (after_claim, list(after_commit.values())) == ({}, [NOW])


async def test_a_subscriber_with_a_generated_identity_may_store_the_time():
    app, options = bank()
    events = app.queue("events")

    @app.on_queue("in", **options, publishes=[events])
    async def announce(message: dict, work):
        work.publish(events.message(body(event=uuid4().hex)))

    app.on_queue(events, **options, identity="event")(appends)

    assert (await verify(app, ONE, ignore=["event"], schedules=10)).outcomes["Processed"]


async def test_each_step_of_a_timer_keeps_its_own_time():
    app, options = bank()

    @app.on_timer("0 0 12 * * *", name="daily", container=options["container"], for_each={"id": "member"})
    async def daily(occurrence: Occurrence, work):
        work.create({"id": "fee", "at": work.origin.at})

    members = [("accounts", account, {"id": "member"}) for account in "ab"]
    assert (await verify(app, [Tick("daily")], documents=members, schedules=10)).outcomes["Processed"]


async def test_a_time_in_a_request_is_found():
    async def handler(message: dict, work):
        await work.effect("pay", real_call, request={"at": work.origin.at})

    assert "An effect is unaccounted for" in await failure(queue_app(handler, effects=PAY), ONE)


async def test_another_clock_is_found():
    ticks = itertools.count()

    async def handler(message: dict, work):
        work.create({"id": "order", "at": NOW + timedelta(seconds=next(ticks))})

    assert "different results in two runs" in await failure(queue_app(handler), ONE)


async def test_a_lost_update_beside_a_stored_time_is_found():
    app, options = bank()

    @app.on_queue("in", **options)
    async def count(message: dict, work):
        stored = await options["container"].store.read("a", "count")
        work.upsert({"id": "count", "messages": stored.body["messages"] + 1 if stored else 1, "at": work.origin.at})

    assert "messages is 1, expected 2" in await failure(app)
