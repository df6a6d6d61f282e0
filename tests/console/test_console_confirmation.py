"""Confirm does what its page shows, and a preview shows what an operator needs for the decision."""

# ruff: noqa: F811

import html
import re

import pytest
from azure.servicebus import ServiceBusMessage

from shared.operations.audit.trail import find_actions
from tests.support.console import console  # noqa: F401
from tests.support.forms import Page
from tests.support.hotel import booking
from tests.support.hotel_failures import reject
from tests.support.hotel_states import ROOM, SESSION, work

CHARGED = booking("3", fault="Unaccounted")
IN_DOUBT = booking("4", fault="Uncertain")
REPEATED_CALL = ["repeated-call"]
TIMES = "\N{MULTIPLICATION SIGN}"


def text_of(page):
    return " ".join(html.unescape(re.sub("<[^>]+>", " ", page)).split())


def ticks_of(page):
    controls = [control for form in Page(page).forms for control in form.controls]
    return {control.value: "checked" in control.attributes for control in controls if control.name == "accept"}


async def preview_with_new_id(console, name):
    return await console.submit(await console.get(f"/dead-letters/one?name={name}"), "Resubmit…", new_id="other")


async def test_an_unticked_risk_is_not_accepted(hotel, console):
    skipped = await preview_with_new_id(console, await reject(hotel, CHARGED))
    accepted = await console.submit(skipped, "Preview again", accept=REPEATED_CALL)
    assert "made again: charge" in text_of(re.search('<span id="risk-repeated-call">(.*?)</p>', accepted)[1])

    again = await console.submit(accepted, "Confirm", 409, accept=[], why="Refunded.")

    assert ticks_of(again) == {"repeated-call": False}
    assert (hotel.counts(), await find_actions(hotel.services)) == ((0, 1), [])


async def test_a_risk_that_is_ticked_without_a_preview_gets_one(hotel, console):
    await hotel.deliver(CHARGED, "m1", "agency", properties={"Reference": "charged"}, partition_key="3")
    messages = [
        ServiceBusMessage(CHARGED, application_properties={"Reference": reference}, partition_key="3")
        for reference in ("charged", "harmless")
    ]
    await hotel.dead_letter(*messages, queue="agency")
    preview = await console.post("/dead-letters/resubmit", listed="yes", partition_key="elsewhere")
    assert "1 would be resubmitted" in preview

    again = await console.submit(preview, "Confirm", 409, accept=REPEATED_CALL, why="Refunded.")
    assert ("2 would be resubmitted" in again, hotel.counts("agency")) == (True, (0, 2))

    await console.submit(again, "Confirm")
    assert hotel.counts("agency") == (2, 0)


async def test_a_risk_that_appears_after_the_preview_gets_a_new_one(hotel, console):
    await hotel.dead_letter(ServiceBusMessage(CHARGED, message_id="m"))
    preview = await preview_with_new_id(console, "bookings:1")
    assert ticks_of(preview) == {}
    await hotel.deliver(CHARGED, "m")

    again = await console.submit(preview, "Confirm", 409, why="Another id.")

    assert ticks_of(again) == {"repeated-call": False}
    assert (hotel.counts(), await find_actions(hotel.services)) == ((0, 1), [])


async def test_a_call_that_is_opened_after_the_preview_of_a_discard_gets_a_new_one(hotel, console):
    await hotel.dead_letter(ServiceBusMessage(IN_DOUBT, message_id="m"))
    preview = await console.submit(await console.get("/dead-letters"), "Discard all")
    await hotel.deliver(IN_DOUBT, "m")

    again = await console.submit(preview, "Confirm", 409, why="Obsolete.")
    assert ("stay open: charge" in again.partition(">Confirm<")[0], hotel.counts()) == (True, (0, 1))

    await console.submit(again, "Confirm")
    assert ([action.why for action in await find_actions(hotel.services)], hotel.counts()) == (["Obsolete."], (0, 0))


async def test_the_preview_of_a_discard_names_each_open_call(hotel, console, monkeypatch):
    monkeypatch.setattr("shared.console.actions._MAX_ROWS", 2)
    for number in range(3):
        await reject(hotel, booking("5", fault="Refused"), f"harmless-{number}")
    names = [await reject(hotel, IN_DOUBT, "in-doubt"), await reject(hotel, CHARGED, "charged")]

    preview = await console.submit(await console.get("/dead-letters"), "Discard all")
    results = (await hotel.cli.json("dead-letters", "discard", "--all", "--dry-run"))["results"]

    rows = re.findall('<tr><td class="id">(bookings:\\d+)(.*)</tr>', preview)
    assert [name for name, row in rows if "stay open: charge" in row] == names
    assert [result["name"] for result in results if "stay open: charge" in result["detail"]] == names


async def test_the_preview_of_giving_up_a_sessions_first_message_names_its_call(hotel, console):
    async with hotel.services.service_bus().get_queue_sender("stays") as sender:
        await sender.send_messages(ServiceBusMessage(booking(ROOM, fault="Uncertain"), message_id="m", session_id=ROOM))
    await work(hotel, 1)

    preview = await console.post("/sessions/repair", name=SESSION, without="m")

    assert "stay open: charge" in preview


async def test_the_preview_of_a_close_names_the_call(hotel, console):
    await reject(hotel, CHARGED)

    preview = await console.submit(await console.get("/effects"), "Close")
    printed = (await hotel.cli("effects", "close", "m", "--dry-run")).out

    assert ("charge (done)" in preview, "charge (done)" in printed) == (True, True)


@pytest.fixture
async def two_statuses(hotel):
    for number, status in enumerate([410, 410, 410, 503]):
        await hotel.park(booking(f"room-{number}"), f"event-{number}", description=f"Gateway said {status}")


@pytest.mark.usefixtures("two_statuses")
async def test_a_group_is_not_labelled_with_the_text_of_some_members(hotel):
    [group] = (await hotel.cli.json("status", code=1))["groups"]
    assert (group["count"], group["description"]) == (4, "Gateway said # (2 different texts)")


@pytest.mark.usefixtures("two_statuses")
async def test_a_preview_counts_each_different_cause(hotel, console):
    preview = text_of(await console.submit(await console.get("/parked"), "Discard all"))
    printed = (await hotel.cli("parked", "discard", "--all", "--dry-run")).out

    for shown in (preview, printed):
        assert re.findall(rf"(\d) {TIMES} Refused: Gateway said (\d+)", shown) == [("3", "410"), ("1", "503")]


@pytest.mark.parametrize("most_messages", [4, 1_000], ids=["read in parts", "read at once"])
async def test_a_preview_begins_with_the_messages_that_will_change(hotel, console, monkeypatch, most_messages):
    monkeypatch.setattr("shared.operations.changes.messages._MAX_LISTED", most_messages)
    monkeypatch.setattr("shared.console.actions._MAX_ROWS", 3)
    bodies = [b"not JSON"] * 6 + [booking("5")] * 3
    await hotel.dead_letter(*(ServiceBusMessage(body, message_id=f"m{index}") for index, body in enumerate(bodies)))

    preview = await console.submit(await console.get("/dead-letters"), "Resubmit all")

    outcomes = re.findall('<span class="badge [a-z]*">([a-z ]+)</span>', preview)
    assert (outcomes, "the first" in preview) == (["would be resubmitted"] * 3 + ["skipped"] * 3, False)
    await console.submit(preview, "Confirm", why="Fixed.")
    assert hotel.counts() == (3, 6)


async def test_a_preview_shows_a_rare_cause_among_texts_that_all_differ(hotel, console):
    for number, status in enumerate([410] * 26 + [503] * 4):
        description = f"Gateway said {status} for parcel {9000 + number}"
        await hotel.park(booking(f"room-{number}"), f"event-{number}", description=description)

    preview = text_of(await console.submit(await console.get("/parked"), "Discard all"))
    printed = (await hotel.cli("parked", "discard", "--all", "--dry-run")).out

    for shown in (preview, printed):
        causes = re.findall(rf"(\d+) {TIMES} Refused: Gateway said (\d+) for parcel #", shown)
        assert causes == [("26", "410"), ("4", "503")]
