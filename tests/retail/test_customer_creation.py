"""Tests that a customer is registered once, whether the HTTP PUT or the queue message arrives first."""

import asyncio

import pytest

from function_app import app
from shared.idempotency import Duplicate
from shared.testing import Harness

ADA = {"name": "Ada", "email": "ada@example.org", "registeredAt": "2026-01-31T12:00:00Z"}


async def test_a_put_before_the_message_publishes_the_registration():
    harness = Harness(app)
    assert (await harness.request("PUT", "customers/c", ADA)).status_code == 201
    assert isinstance(await harness.send("customers", ADA | {"customerId": "c"}, message_id="c"), Duplicate)
    assert len(harness.published("customer-events")) == 1


@pytest.mark.parametrize(("name", "status"), [("Ada", 200), ("Eve", 428)])
async def test_concurrent_puts_register_once(name, status):
    harness = Harness(app)
    responses = await asyncio.gather(
        *(harness.request("PUT", "customers/c", each) for each in (ADA, ADA | {"name": name}))
    )
    assert [each.status_code for each in responses] == [201, status]
    assert len(harness.published("customer-events")) == 1


async def test_a_late_registration_does_not_overwrite_a_changed_address():
    harness = Harness(app)
    created = await harness.request("PUT", "customers/c", ADA)
    changed = ADA | {"email": "lovelace@example.org"}
    await harness.request("PUT", "customers/c", changed, headers={"If-Match": created.headers["ETag"]})

    await harness.send("customers", ADA | {"customerId": "c"}, message_id="c")

    assert (await harness.get("customers", "c", "c"))["email"] == "lovelace@example.org"
