"""Tests docs/examples/hold_with_expiry.py. tests/manual/examples/hold_with_expiry.md runs it under `dev`."""

import asyncio
from datetime import timedelta

import pytest

from shared import Refused
from shared.testing import Harness, Request, verify

from .pages import load

ANN = {"X-MS-CLIENT-PRINCIPAL-ID": "ann"}
BOB = {"X-MS-CLIENT-PRINCIPAL-ID": "bob"}


@pytest.fixture(scope="module")
def app():
    return load("examples/hold_with_expiry.py").app


async def hold(harness, user=ANN):
    response = await harness.request("POST", "shows/opera/seats/1/holds", headers=user)
    return response.json()["id"]


async def state_of(harness, hold_id):
    """Return the hold's state, and whether its seat is taken."""
    stored = await harness.get("shows", "opera", hold_id)
    return stored["state"], await harness.get("shows", "opera", "seat-1") is not None


@pytest.mark.parametrize(
    ("minutes", "options", "status", "state", "charges"),
    [
        (14, {}, 200, ("confirmed", True), 1),
        (16, {}, 409, ("lapsed", False), 0),
        (16, {"route": False}, 409, ("held", True), 0),
        (1, {"effects": {"charge": Refused("Declined.")}}, 200, ("unpaid", False), 1),
    ],
    ids=["in time", "too late", "the expiry is late too", "declined"],
)
async def test_a_confirmation(app, minutes, options, status, state, charges):
    harness = Harness(app, **options)
    hold_id = await hold(harness)
    await harness.advance(timedelta(minutes=minutes))

    response = await harness.request("POST", f"shows/opera/holds/{hold_id}/confirm", headers=ANN)
    await harness.advance(timedelta(hours=1))

    assert response.status_code == status
    assert await state_of(harness, hold_id) == state
    assert len(harness.calls()) == charges


async def test_the_expiry_of_a_cancelled_hold_leaves_the_next_hold_of_its_seat(app):
    harness = Harness(app)
    first = await hold(harness)
    await harness.advance(timedelta(minutes=10))
    await harness.request("DELETE", f"shows/opera/holds/{first}", headers=ANN)
    second = await hold(harness, BOB)

    await harness.advance(timedelta(minutes=10))

    assert await state_of(harness, first) == ("cancelled", True)
    assert await state_of(harness, second) == ("held", True)


async def test_only_the_customer_finds_a_hold(app):
    harness = Harness(app)
    hold_id = await hold(harness)

    of_other = await harness.request("DELETE", f"shows/opera/holds/{hold_id}", headers=BOB)
    other_kind = await harness.request("DELETE", "shows/opera/holds/seat-1", headers=ANN)

    assert (of_other.status_code, other_kind.status_code) == (404, 400)
    assert await state_of(harness, hold_id) == ("held", True)


async def test_one_of_several_concurrent_customers_gets_the_seat(app):
    harness = Harness(app)
    requests = (harness.request("POST", "shows/opera/seats/1/holds", headers=user) for user in (ANN, BOB, BOB))

    assert sorted(response.status_code for response in await asyncio.gather(*requests)) == [200, 409, 409]


async def test_a_confirmation_and_a_cancellation_can_race_with_the_expiry(app):
    held = {"id": "hold-1", "show": "opera", "seat": 1, "customer": "ann", "until": "2026-01-01T12:15:00Z"}
    inputs = [
        Request("POST", "shows/opera/holds/hold-1/confirm", headers=ANN),
        Request("DELETE", "shows/opera/holds/hold-1", headers=ANN),
        ("expiries", held),
    ]

    def is_taken_only_if_confirmed(run):
        is_confirmed = run.get("shows", "opera", "hold-1")["state"] == "confirmed"
        return is_confirmed == (run.get("shows", "opera", "seat-1") is not None)

    documents = [("shows", "opera", held), ("shows", "opera", {"id": "seat-1"})]
    await verify(app, inputs, documents=documents, invariant=is_taken_only_if_confirmed, schedules=20)
