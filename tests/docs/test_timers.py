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


async def test_each_tenant_is_charged_once_a_day_in_its_own_partition():
    harness = Harness(load("timers.md").app, now=datetime(2026, 3, 3, 12, tzinfo=UTC))
    await harness.seed("reports", "directory", {"id": "tenants", "ids": ["acme", "globex"]})
    for hours in (1, 23, 1):
        await asyncio.gather(harness.run_timer("fees"), harness.run_timer("fees"))
        await harness.advance(timedelta(hours=hours))

    balances = {each["tenantId"]: each["cents"] for each in await harness.documents("fees")}
    assert balances == {"acme": 1000, "globex": 1000}
