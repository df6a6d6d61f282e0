import asyncio

import pytest

from shared.app import IdempotentApp
from shared.idempotency import Duplicate, Ignore, Rejected, UnitOfWork
from shared.testing import Harness

from .pages import load


async def test_concurrent_loads_and_their_copies_count_once():
    harness = Harness(load("consumers.md").app)
    amounts = [("m1", 0.1), ("m2", 0.2), ("m1", 0.1), ("m3", "all")]
    await asyncio.gather(
        *(harness.send("card-loads", {"card_id": "a", "amount": amount}, message_id=id) for id, amount in amounts)
    )
    assert (await harness.get("gift-cards", "a", "credit"))["amount"] == "0.3"
    assert [each.message_id for each in harness.rejected()] == ["m3"]


@pytest.mark.parametrize(("queue", "amount"), [("card-loads", "25.00"), ("card-fees", "14.98")])
async def test_a_credit_that_is_stored_as_a_number_stays_exact(queue, amount):
    harness = Harness(load("consumers.md").app)
    await harness.seed("gift-cards", "a", {"id": "credit", "amount": 19.99})
    await harness.send(queue, b'{"card_id": "a", "amount": 5.01}')
    assert (await harness.get("gift-cards", "a", "credit"))["amount"] == amount


@pytest.mark.parametrize("amount", [b"-1", b"0.001", b"1e30", b'"NaN"'])
async def test_an_impossible_amount_is_rejected(amount):
    harness = Harness(load("consumers.md").app)
    await harness.send("card-loads", b'{"card_id": "a", "amount": %b}' % amount)
    assert [each.reason for each in harness.rejected()] == ["Malformed"]


async def test_each_type_of_card_change_reaches_its_handler():
    harness = Harness(load("consumers.md").app)
    changes = {"Issued": False, "Frozen": True, "audit.read": True, "Unfrozen": False}
    for revision, (subject, frozen) in enumerate(changes.items(), start=1):
        await harness.send("card-changes", {"card_id": "a", "revision": revision}, subject=subject)
        assert (await harness.get("gift-cards", "a", "status"))["frozen"] is frozen
    assert harness.rejected() == []


async def test_a_type_without_a_handler_is_rejected():
    harness = Harness(load("consumers.md").app)
    await harness.send("card-changes", {"card_id": "a", "revision": 1}, subject="Expired")
    assert [rejected.reason for rejected in harness.rejected()] == ["Malformed"]


async def test_a_fee_and_its_copy_count_once():
    harness = Harness(load("consumers.md").app)
    await asyncio.gather(*(harness.send("card-fees", {"card_id": "a", "amount": 2}, message_id="f") for _ in range(2)))
    assert (await harness.get("gift-cards", "a", "credit"))["amount"] == "-2"


OLD_PROFILE = {"customer_id": "c1", "mail": "c1@example.com", "fax": "555-0100"}
NEW_PROFILE = {"customer_id": "c1", "email": "c1@example.com", "language": "de"}


@pytest.mark.parametrize(("body", "language"), [(OLD_PROFILE, "en"), (NEW_PROFILE, "de")])
async def test_a_profile_is_read_in_both_formats(body, language):
    harness = Harness(load("changes.md").app)
    await harness.send("profiles", body)
    profile = await harness.get("customers", "c1", "profile")
    assert (profile["email"], profile["language"]) == ("c1@example.com", language)


@pytest.mark.parametrize(
    ("options", "outcome"), [({}, Rejected), ({"fingerprint": Ignore("mail", "email", "fax", "language")}, Duplicate)]
)
async def test_a_resend_in_the_new_format_is_a_duplicate_only_if_the_changed_fields_are_ignored(options, outcome):
    page, app = load("changes.md"), IdempotentApp(database="shop", strict=True)
    customers = app.container("customers", partition_key="/customerId")

    @app.on_queue("profiles", container=customers, partition="customer_id", **options)
    async def save_profile(profile: page.Profile, work: UnitOfWork) -> None:
        await page.save_profile(profile, work)

    harness = Harness(app)
    await harness.send("profiles", OLD_PROFILE, message_id="u1")
    assert isinstance(await harness.send("profiles", NEW_PROFILE, message_id="u1"), outcome)
