"""Tests the timers in docs/timers.md on two instances at once, before and after downtime."""

import asyncio
from datetime import UTC, datetime, timedelta

import pytest

from shared.testing import Harness

from .pages import load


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
