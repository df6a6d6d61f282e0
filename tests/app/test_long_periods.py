"""Lets months pass for timers, in virtual time."""

from collections import Counter
from datetime import UTC, datetime, timedelta

import pytest

from shared.app import IdempotentApp
from shared.idempotency import Occurrence, UnitOfWork
from shared.testing import Harness
from tests.support.logged_warnings import logged_warnings

DAY = timedelta(days=1)
START = datetime(2027, 1, 1, 7, tzinfo=UTC)


def billing(months, *, on_table=False, **options):
    """Return an app whose timer yields the present period's step for two tenants on every run."""
    app = IdempotentApp(database="billing", strict=True)
    fees = (app.table if on_table else app.container)("fees", partition_key="/tenant")

    async def due(now):
        period = datetime(now.year, now.month - (now.month - 1) % months, 1, tzinfo=UTC)
        for tenant in ("acme", "globex"):
            yield Occurrence("fee", period, step=tenant)

    @app.on_timer("0 0 7 * * *", name="fee", container=fees, partition="step", due=due, **options)
    async def charge(occurrence: Occurrence, work: UnitOfWork) -> None:
        total = await work.get("total") or {"id": "total", "periods": []}
        work.upsert(total | {"periods": [*total["periods"], f"{occurrence.due:%Y-%m}"]})

    return app


async def charges(app, days):
    """Run the timer once a day. Return how often each tenant was charged for each period."""
    harness = Harness(app, now=START)
    for _ in range(days):
        await harness.run_timer("fee")
        await harness.advance(DAY)
    return Counter(
        (total["tenant"], period) for total in await harness.documents("fees") for period in total["periods"]
    )


@pytest.mark.parametrize(("months", "on_table"), [(1, False), (1, True), (3, False), (12, False)])
async def test_each_step_of_a_period_runs_once_in_two_years_without_a_warning(months, on_table):
    with logged_warnings() as warnings:
        charged = await charges(billing(months, on_table=on_table), days=365 + 366)

    assert (len(charged), set(charged.values())) == (2 * 24 // months, {1})
    assert warnings == []


async def test_a_timer_that_has_chosen_its_retention_repeats_its_steps_without_a_warning():
    with logged_warnings() as warnings:
        charged = await charges(billing(1, retention=13.5 * DAY), days=31)

    assert (set(charged.values()), warnings) == ({3}, [])


async def test_a_timers_entity_may_still_expire_after_a_month():
    app = IdempotentApp(database="billing")
    reports = app.container("reports", partition_key="/schedule")

    async def due(_now):
        yield Occurrence("report", START, step="january")

    @app.on_timer("0 0 7 * * *", name="report", container=reports, due=due, entity_id="step")
    async def report(occurrence: Occurrence, work: UnitOfWork) -> None:
        work.create({"id": occurrence.step, "ttl": 30 * 86_400})

    harness = Harness(app, now=START)
    await harness.run_timer("report")
    assert [document["id"] for document in await harness.documents("reports")] == ["january"]
