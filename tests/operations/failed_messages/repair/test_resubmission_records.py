"""A resubmission reports and audits what it did to each message, also if it does only a part of that."""

import pytest
from azure.servicebus import ServiceBusMessage
from azure.servicebus.aio import ServiceBusSender

from shared.idempotency import Reason
from shared.operations.audit.trail import find_actions
from shared.operations.failed_messages.repair.results import MAY_BE_LISTED
from shared.operations.failed_messages.sources.parked_locks import ParkedLock
from tests.operations.test_interruptions import OFFLINE, fail
from tests.support.hotel import booking
from tests.support.terminal import WHY


async def park_processed(hotel, id):
    """Park an event whose copy has been processed since."""
    await hotel.deliver(booking("1"), id, "portal", source="/portal", meaning=("booked", ""))
    return await hotel.park(booking("1"), id)


async def test_a_processed_event_is_recorded_as_done_and_another_as_resubmitted(hotel):
    await park_processed(hotel, "old")
    await hotel.park(booking("1"), "new")

    await hotel.cli.json("parked", "resubmit", "--all", *WHY)

    settled = (await hotel.cli.json("parked", "list", "--settled"))["messages"]
    audited = {entry.message_id: entry.action for entry in await find_actions(hotel.services)}
    assert audited == {"old": "Done", "new": "Resubmitted"}
    assert {message["message_id"]: message["state"] for message in settled} == audited


@pytest.mark.parametrize(
    ("queue", "options", "parameters"),
    [
        ("bookings", [], {}),
        ("bookings", ["--beyond-retention"], {"beyond_retention": True}),
        ("bookings", ["--subject", "late"], {"subject": "late"}),
        ("retired", ["--to", "bookings"], {"to": "bookings"}),
    ],
    ids=["none", "beyond retention", "edit", "successor"],
)
async def test_the_audit_trail_has_the_options_that_were_given(hotel, queue, options, parameters):
    await hotel.dead_letter(ServiceBusMessage(booking("1"), message_id="m"), queue=queue)

    await hotel.cli.json("dead-letters", "resubmit", f"{queue}:1", *options, *WHY)

    [entry] = await find_actions(hotel.services)
    assert entry.parameters == parameters


async def test_the_audit_trail_keeps_the_original_only_of_a_copy_with_a_risk(hotel):
    await hotel.dead_letter(ServiceBusMessage(booking("1"), message_id="safe"))
    await hotel.cli.json("dead-letters", "resubmit", "--all", *WHY)
    await hotel.park(booking("1"), "risky", reason=Reason.FINGERPRINT_MISMATCH)
    await hotel.cli.json("parked", "resubmit", "--all", "--accept-risk", "duplicate", *WHY)

    is_kept = {entry.message_id: bool(entry.originals_key) for entry in await find_actions(hotel.services)}
    assert is_kept == {"safe": False, "risky": True}


async def test_a_copy_that_may_have_been_sent_is_reported_as_unknown(hotel, monkeypatch):
    await hotel.dead_letter(ServiceBusMessage(booking("1"), message_id="m"))
    fail(monkeypatch, ServiceBusSender, "send_messages", ConnectionError("Reset."), at=1, takes_effect=True)

    report = await hotel.cli.json("dead-letters", "resubmit", "--all", *WHY, code=3)

    assert (report["counts"], hotel.counts()) == ({"unknown": 1}, (1, 1))


async def test_an_edited_event_that_fails_again_shows_its_edit_and_stays_parked(hotel, tmp_path):
    name = await hotel.park(booking("1"), "e")
    (body := tmp_path / "body.json").write_bytes(booking("1", fault="Refused"))

    report = await hotel.cli.json("parked", "resubmit", name, "--body", body, *WHY, code=1)

    [result] = report["results"]
    [entry] = await find_actions(hotel.services)
    assert (result["outcome"], entry.outcome) == ("failed again", "failed")
    assert "Refused" in "".join(result["diff"])
    assert (await hotel.cli.json("parked", "list"))["count"] == 1


async def test_an_event_that_was_applied_has_succeeded_even_if_it_stays_listed(hotel, monkeypatch):
    await hotel.park(booking("1"), "e")
    fail(monkeypatch, ParkedLock, "settle", OFFLINE, at=1)

    report = await hotel.cli.json("parked", "resubmit", "--all", *WHY, code=3)

    [result] = report["results"]
    [entry] = await find_actions(hotel.services)
    assert (result["outcome"], entry.outcome) == ("resubmitted", "succeeded")
    assert MAY_BE_LISTED in result["detail"]


async def test_a_processed_event_has_succeeded_only_if_it_was_removed(hotel, monkeypatch):
    for id in ("e1", "e2"):
        await park_processed(hotel, id)
    fail(monkeypatch, ParkedLock, "settle", OFFLINE, at=2)

    await hotel.cli.json("parked", "resubmit", "--all", *WHY, code=3)

    [left] = (await hotel.cli.json("parked", "list"))["messages"]
    succeeded = {entry.message_id for entry in await find_actions(hotel.services) if entry.outcome == "succeeded"}
    assert succeeded == {"e1", "e2"} - {left["message_id"]}


async def test_an_unedited_event_is_not_recorded_as_edited(hotel):
    await hotel.park(booking("1"), "e")

    await hotel.cli.json("parked", "resubmit", "--all", *WHY)

    [row] = [row async for row in hotel.services.storage.table.list_entities()]
    assert row["Edited"] is False
