"""Tests timers under `Harness` and `verify`."""

import asyncio
from datetime import timedelta

import pytest

from shared.app import Every, IdempotentApp
from shared.idempotency import Duplicate, Effect, Occurrence, Processed, Refused, UnitOfWork
from shared.testing import Harness, Tick, UnfinishedStep, verify
from tests.support.gym import MEMBER, MONTHLY, at

from .apps import deposit, queue_app

DAY = timedelta(days=1)
FEB, MAR = at(2, 1, 2), at(3, 1, 2)


def billing(handler, schedule=MONTHLY, *, on_table=False, **options):
    app = IdempotentApp(database="gym")
    members = (app.table if on_table else app.container)("members", partition_key="/memberId")
    app.on_timer(schedule, name="billing", container=members, **options)(handler)
    return app


async def invoice(occurrence: Occurrence, work: UnitOfWork) -> None:
    work.create({"id": f"invoice-{occurrence.due:%m-%d-%H}"})


async def invoices(harness, partition):
    documents = await harness.documents("members", partition)
    return [document["id"].removeprefix("invoice-") for document in documents if document["id"] != "member"]


@pytest.mark.parametrize("on_table", [False, True])
async def test_months_pass_with_an_outage_in_between(on_table):
    harness = Harness(billing(invoice, for_each=MEMBER, on_table=on_table), now=at(1, 20))
    await harness.seed("members", "ann", MEMBER)

    await harness.run_timers(20 * DAY)
    await harness.advance(60 * DAY)
    assert await invoices(harness, "ann") == ["02-01-02"]

    await harness.run_timers(30 * DAY)
    assert await invoices(harness, "ann") == ["02-01-02", "03-01-02", "04-01-02", "05-01-02"]
    assert harness.now == at(1, 20) + 110 * DAY


async def test_an_outage_before_the_first_run_is_caught_up():
    harness = Harness(billing(invoice), now=at(1, 22))

    await harness.advance(47 * DAY)
    await harness.run_timers(30 * DAY)

    assert await invoices(harness, "billing") == ["02-01-02", "03-01-02", "04-01-02"]


async def test_a_first_run_timer_runs_only_its_own_time():
    harness = Harness(billing(invoice), now=at(1, 22))

    await harness.run_timer("billing", MAR)

    assert await invoices(harness, "billing") == ["03-01-02"]


async def test_run_timer_runs_a_time_from_before_the_timers_first_run():
    harness = Harness(billing(invoice), now=at(1, 22))

    await harness.run_timer("billing", MAR)
    await harness.run_timer("billing", FEB)

    assert await invoices(harness, "billing") == ["02-01-02", "03-01-02"]


async def test_time_passes_in_an_app_without_timers():
    harness = Harness(queue_app(deposit), now=FEB)
    await harness.run_timers(DAY)
    assert harness.now == FEB + DAY


async def test_a_time_that_the_old_schedule_keeps_runs_when_it_is_due():
    settings = {"Schedule": "0 0 2 28 * *"}
    harness = Harness(billing(invoice, "%Schedule%", catch_up=True), settings=settings, now=at(1, 22))
    await harness.run_timers(14 * DAY)

    settings["Schedule"] = "0 0 2 31 * *"
    await harness.run_timers(30 * DAY)

    assert await invoices(harness, "billing") == ["01-28-02", "02-28-02"]


async def test_verify_gives_every_run_its_local_time():
    months = set()

    async def bill(occurrence: Occurrence, work: UnitOfWork) -> None:
        months.add(occurrence.local.month)

    await verify(billing(bill), [Tick("billing", at(1, 31, 17))], settings={"TZ": "Asia/Tokyo"})

    assert months == {2}


async def test_a_new_zone_does_not_change_an_occurrence_as_a_request():
    failures = [KeyError("address")]

    async def bill(occurrence: Occurrence, work: UnitOfWork) -> None:
        await work.effect("charge", lambda _: asyncio.sleep(0), request=occurrence)
        if failures:
            raise failures.pop()

    settings = {"TZ": "UTC"}
    harness = Harness(billing(bill, effects=[Effect(name="charge")]), settings=settings, now=at(2, 1, 1))
    await harness.run_timers(timedelta(minutes=62))

    settings["TZ"] = "Europe/Berlin"
    await harness.run_timers(timedelta(hours=1))

    assert (len(harness.calls()), harness.unfinished(), failures) == (1, [], [])


async def test_failed_steps_are_listed_and_retried():
    prices = {}

    async def bill(occurrence: Occurrence, work: UnitOfWork) -> None:
        if occurrence.step == "bob":
            raise Refused("No card.")
        work.create({"id": "invoice-due", "cents": prices["basic"]})

    harness = Harness(billing(bill, for_each=MEMBER), now=at(1, 31))
    for member in ("ann", "bob"):
        await harness.seed("members", member, MEMBER)
    rejected = UnfinishedStep("billing", FEB, "bob", "rejected", "Refused: No card.")

    await harness.run_timers(2 * DAY)
    assert harness.unfinished() == [UnfinishedStep("billing", FEB, "ann", "failing", "KeyError"), rejected]

    prices["basic"] = 2900
    await harness.run_timers(timedelta(hours=1), "billing")
    assert harness.unfinished("billing") == [rejected]
    assert await invoices(harness, "ann") == ["due"]


async def fail(occurrence: Occurrence, work: UnitOfWork) -> None:
    raise KeyError("cursor")


async def test_the_latest_failure_of_a_poll_is_listed():
    harness = Harness(billing(fail, "0 * * * * *", catch_up=False), now=FEB)

    await harness.run_timers(timedelta(minutes=3))

    assert harness.unfinished() == [UnfinishedStep("billing", at(2, 1, 2, 3), "", "failing", "KeyError")]


async def test_the_failure_of_a_timer_without_a_list_of_steps_is_raised():
    async def due(now):
        yield Occurrence("billing", FEB)

    with pytest.raises(KeyError):
        await Harness(billing(fail, "0 * * * * *", due=due), now=FEB).run_timers(DAY)


async def test_two_workers_commit_a_time_once():
    harness = Harness(billing(invoice), now=FEB)

    first, second = await asyncio.gather(harness.run_timer("billing"), harness.run_timer("billing"))

    assert sorted(type(outcome).__name__ for outcome in first + second) == [Duplicate.__name__, Processed.__name__]


async def test_a_schedule_from_a_setting_is_read_from_the_settings_or_from_every():
    options = {"schedule": "%Schedule%", "catch_up": True}
    with_every = Harness(billing(invoice, every=Every(DAY, timedelta(hours=6)), **options))
    with_setting = Harness(billing(invoice, **options), settings={"Schedule": "0 0 6 * * *"})

    for harness in (with_every, with_setting):
        await harness.run_timer("billing")
        await harness.run_timers(DAY)
        assert await invoices(harness, "billing") == ["01-01-06", "01-02-06"]

    with pytest.raises(LookupError, match="settings="):
        await Harness(billing(invoice, **options)).run_timer("billing")


def verify_billing(handler, *ticks):
    app = billing(handler, for_each=MEMBER, effects=[Effect(name="charge", keys_honoured_for=DAY)])
    documents = [("members", member, MEMBER) for member in ("ann", "bob")]
    return verify(app, [Tick("billing", due) for due in ticks], documents=documents, schedules=20)


async def test_verify_crashes_a_run_and_overlaps_two():
    async def bill(occurrence: Occurrence, work: UnitOfWork) -> None:
        await work.effect("charge", _charge, request=occurrence.step)
        await invoice(occurrence, work)

    result = await verify_billing(bill, FEB, MAR)

    assert result.faults.keys() >= {"crash before a call", "crash after a call", "duplicate", "lost response"}
    assert result.outcomes.keys() == {"Processed", "Duplicate", "Busy"}


async def march(_now):
    yield Occurrence("billing", MAR)


@pytest.mark.parametrize(
    ("options", "earlier_ticks"),
    [({"for_each": MEMBER}, []), ({"due": march}, []), ({}, [Tick("billing", FEB)])],
    ids=["for_each", "due", "a second run"],
)
async def test_verify_runs_a_timer_that_may_catch_up_after_the_messages_before_it(options, earlier_ticks):
    app = IdempotentApp(database="gym")
    members = app.container("members", partition_key="/memberId")

    @app.on_queue("prices", container=members, partition=lambda _: "billing")
    async def set_price(message: dict, work: UnitOfWork) -> None:
        work.upsert({"id": "price"})

    @app.on_timer(MONTHLY, name="billing", container=members, **options)
    async def bill(occurrence: Occurrence, work: UnitOfWork) -> None:
        if await work.get("price"):
            await invoice(occurrence, work)

    await verify(
        app,
        [*earlier_ticks, ("prices", {}), Tick("billing", MAR)],
        documents=[("members", "billing", MEMBER)],
        invariant=lambda run: bool(run.get("members", "billing", "invoice-03-01-02")),
        now=at(1, 22),
        schedules=10,
    )


async def test_verify_finds_a_step_that_charges_twice_after_a_crash():
    tries = iter(range(1_000_000))

    async def bill(occurrence: Occurrence, work: UnitOfWork) -> None:
        await work.effect("charge", _charge, key=next(tries), request=occurrence.step)

    with pytest.raises(AssertionError, match="effect"):
        await verify_billing(bill, FEB)


async def _charge(_key): ...
