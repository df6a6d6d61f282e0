"""Tests the timers in docs/timers.md on two instances at once, before and after downtime."""

import asyncio
from datetime import UTC, datetime, timedelta

import pytest

from shared.app import Every
from shared.idempotency import Occurrence, Processed, Reason, Rejected
from shared.testing import Harness

from .pages import app_of, imported, load

DAY = timedelta(days=1)


@pytest.mark.parametrize(
    ("name", "ids"),
    [
        ("hourly", ["report-2026-03-03-12", "report-2026-03-06-12"]),
        ("daily", ["last", *(f"report-2026-03-0{day}T00:00:00+00:00" for day in "123456")]),
    ],
)
async def test_two_instances_run_before_and_after_downtime(name, ids):
    harness = Harness(load("timers.md").app, now=datetime(2026, 3, 3, 12, tzinfo=UTC))
    for _ in range(2):
        await asyncio.gather(harness.run_timer(name), harness.run_timer(name))
        await harness.advance(timedelta(days=3))
    assert sorted(each["id"] for each in await harness.documents("reports", name)) == ids


async def with_tenants(*ids):
    harness = Harness(load("timers.md").app, now=datetime(2026, 3, 3, 12, tzinfo=UTC))
    await harness.seed(
        "fees", "directory", {"id": "tenants", "ids": list(ids), "next_day": "2026-03-03T00:00:00+00:00"}
    )
    return harness


async def days_paid(harness):
    return {fee["tenantId"]: fee["cents"] // 500 for fee in await harness.documents("fees") if "cents" in fee}


async def test_each_tenant_is_charged_once_a_day_in_its_own_partition():
    harness = await with_tenants("acme", "globex")
    for hours in (1, 23, 1):
        await asyncio.gather(harness.run_timer("fees"), harness.run_timer("fees"))
        await harness.advance(timedelta(hours=hours))

    assert await days_paid(harness) == {"acme": 2, "globex": 2}


@pytest.mark.parametrize("days", [2, 40, 366])
async def test_every_day_is_charged_once_after_a_tenants_step_has_failed_for_days(days):
    harness = await with_tenants("acme", "globex", "initech")
    await harness.seed("fees", "globex", {"id": "balance", "cents": "not a number"})
    for _ in range(2):
        with pytest.raises(TypeError):
            await harness.run_timer("fees")
        await harness.advance(timedelta(days=days / 2))

    await harness.seed("fees", "globex", {"id": "balance", "cents": 0})
    await harness.run_timer("fees")
    assert await days_paid(harness) == dict.fromkeys(("acme", "globex", "initech"), days + 1)


def page_with(*edits):
    """Return the page's module, with each pair's first text replaced by its second."""
    source = app_of("timers.md")
    for old, new in edits:
        before, found, after = source.rpartition(old)
        assert found
        source = before + new + after
    return imported(source)


async def test_a_monthly_fee_is_charged_once_a_month_despite_downtime_and_a_long_failure():
    page = page_with(
        ("day += DAY", "day = (day + 31 * DAY).replace(day=1)"),
        ("(occurrence.due + DAY)", "(occurrence.due + 31 * DAY).replace(day=1)"),
    )
    harness = Harness(page.app, now=datetime(2026, 1, 1, 12, tzinfo=UTC))
    directory = {"id": "tenants", "ids": ["acme", "globex"], "next_day": "2026-01-01T00:00:00+00:00"}
    await harness.seed("fees", "directory", directory)

    async def run_on(month, day):
        await harness.run_timer("fees", datetime(2026, month, day, 12, 30, tzinfo=UTC))

    for month, day in [(1, 1), (1, 29), (1, 31), (2, 1), (2, 28)]:
        await run_on(month, day)
    assert await days_paid(harness) == {"acme": 2, "globex": 2}

    await harness.seed("fees", "globex", {"id": "balance", "cents": "not a number"})
    for month, day in [(3, 1), (3, 31), (5, 15)]:
        with pytest.raises(TypeError):
            await run_on(month, day)

    await harness.seed("fees", "globex", {"id": "balance", "cents": 1000})
    await run_on(12, 31)
    assert await days_paid(harness) == {"acme": 12, "globex": 12}


@pytest.mark.parametrize(
    ("container", "days_back", "days"),
    [("fees", 0, 65), ("fees", 27, 65), ("fees", 28, 66), ("reports", 0, 60)],
    ids=["as the note says", "27 days back", "28 days back charges again", "left in reports charges nobody"],
)
async def test_the_upgrade_note_for_the_earlier_tenants_recipe(container, days_back, days):
    async def earlier_fees_due(now):
        for tenant in ("acme", "globex"):
            yield Occurrence("daily-fee", Every(DAY).latest(now), step=tenant)

    # Up to version 0.11.0, a timer's markers lasted 28 days.
    page = page_with(("due=fees_due", "due=lambda now: deployed_due(now), retention=28 * DAY"))
    page.deployed_due = earlier_fees_due
    harness = Harness(page.app)
    for _ in range(60):
        await harness.advance(DAY)
        await harness.run_timer("fees")

    await harness.advance(timedelta(hours=1))
    page.deployed_due = page.fees_due
    next_day = Every(DAY).latest(harness.now) - days_back * DAY
    directory = {"id": "tenants", "ids": ["acme", "globex"], "next_day": next_day.isoformat()}
    await harness.seed(container, "directory", directory)
    for _ in range(6):
        await harness.run_timer("fees")
        await harness.advance(DAY)

    assert await days_paid(harness) == {"acme": days, "globex": days}


async def test_the_check_is_rejected_while_the_fees_are_over_three_hours_late():
    harness = await with_tenants("acme")

    async def check(day, hour):
        return await harness.run_timer("check-fees", datetime(2026, 3, day, hour, 50, tzinfo=UTC))

    await harness.run_timer("fees")
    await harness.advance(DAY)  # Every run of this day has killed its worker, and has committed nothing.
    assert await check(4, 2) == [Processed(None)]
    assert await check(4, 3) == [Rejected(Reason.REFUSED, "The fees of 2026-03-04 are not finished.")]

    await harness.run_timer("fees")
    assert await check(4, 12) == [Processed(None)]
