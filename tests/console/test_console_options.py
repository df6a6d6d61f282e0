"""Each field does what the command's option does."""

# ruff: noqa: F811

import html
import re

from azure.servicebus import ServiceBusMessage

from shared.operations.audit.trail import find_actions
from shared.operations.stuck_work import effects, outbox
from tests.support.console import console, value_of  # noqa: F401
from tests.support.forms import Page
from tests.support.hotel import booking
from tests.support.hotel_jobs import DUE, rejected_step

from .backlog import APP, crashed_keys, outbox_messages  # noqa: F401

BINARY = booking("1") + b"\xff"
WITH_LINE_ENDS = b'{"room":\r\n"1",\n"nights": 2}'


def boxes_of(page):
    controls = [control for form in Page(page).forms for control in form.controls]
    return [control.value for control in controls if (control.name, control.type) == ("name", "checkbox")]


async def audited(hotel):
    return [(action.action, action.message_id) for action in await find_actions(hotel.services)]


async def test_an_age_limits_the_list_and_its_buttons(hotel, console):
    await hotel.park(booking("1"), "recent")
    page = await console.get("/parked")

    assert len(boxes_of(await console.submit(page, "Filter", at="/parked", younger_than="1h"))) == 1
    assert boxes_of(await console.submit(page, "Filter", at="/parked", older_than="1h")) == []
    assert "Nothing is selected" in await console.post("/parked/discard", 409, listed="yes", older_than="1h")
    assert "Expected an age" in await console.submit(page, "Filter", 409, at="/parked", older_than="yesterday")


async def test_a_settled_event_is_listed_on_request_and_is_not_changed_again(hotel, console):
    settled, waiting = [await hotel.park(booking("1"), id) for id in ("settled", "waiting")]
    await hotel.cli.json("parked", "discard", settled, "--why", "Obsolete.")

    page = await console.submit(await console.get("/parked"), "Filter", at="/parked", settled=["yes"])
    assert (f">{settled}<" in page, boxes_of(page)) == (True, [waiting])

    preview = await console.submit(page, "Discard all 1")
    assert (waiting in preview, settled in preview) == (True, False)


async def test_the_options_of_the_list_apply_to_all_of_its_messages(hotel, console):
    messages = [ServiceBusMessage(booking("1"), message_id=id, application_properties={"old": "x"}) for id in "ab"]
    await hotel.dead_letter(*messages, queue="retired")
    options = {"to": "bookings", "subject": "moved", "properties": "new=y", "remove_properties": "old"}

    page = await console.get("/dead-letters?consumer=retired")
    preview = await console.submit(page, "Resubmit all", beyond=["yes"], **options)
    assert re.findall("<dd[^>]*>(.*)</dd>", preview) == ["retired", "moved", "new=y", "old", "bookings", "yes"]
    await console.submit(preview, "Confirm", why="Renamed.")

    copies = [(copy.subject, copy.application_properties.keys() & {b"old", b"new"}) for copy in await hotel.queued()]
    assert copies == [("moved", {b"new"})] * 2


async def binary_editor(hotel, console):
    await hotel.dead_letter(ServiceBusMessage(BINARY, message_id="m"))
    return await console.get("/dead-letters/one?name=bookings:1&body=yes")


async def test_a_binary_body_is_downloaded_and_replaced_by_a_file(hotel, console):
    editor = await binary_editor(hotel, console)
    [link] = [link for link in Page(editor).links if "download" in link]
    assert await (await console.client.get(console.auth.root + link)).read() == BINARY

    await console.submit(await console.submit(editor, "Resubmit…", file=WITH_LINE_ENDS), "Confirm", why="Corrected.")

    assert [b"".join(copy.body) for copy in await hotel.queued()] == [WITH_LINE_ENDS]


async def test_a_chosen_file_stays_in_the_editor_until_it_is_unticked(hotel, console):
    preview = await console.submit(await binary_editor(hotel, console), "Resubmit…", file=WITH_LINE_ENDS)
    editor = await console.submit(preview, "Continue editing")

    assert "1 would be resubmitted" in await console.submit(editor, "Resubmit…")
    assert "1 skipped" in await console.submit(editor, "Resubmit…", encoded_body=[])


async def test_a_file_is_refused_beside_an_edited_body_or_if_it_is_too_large(hotel, console):
    await hotel.dead_letter(ServiceBusMessage(booking("1"), message_id="m"))
    editor = await console.get("/dead-letters/one?name=bookings:1&body=yes")

    assert "only one of them" in await console.submit(editor, "Resubmit…", 409, body="{}", file=WITH_LINE_ENDS)
    assert "larger than 1 MiB" in await console.submit(editor, "Resubmit…", 409, file=bytes(2**20 + 1))


async def test_only_the_ticked_calls_are_resolved(hotel, console):
    for number in range(3):
        await hotel.deliver(booking(f"room-{number}", fault="Uncertain"), f"m{number}")
    page = await console.get("/effects")
    first, _, third = boxes_of(page)

    preview = await console.submit(page, "Resolve selected as not done", name=[first, third])
    await console.submit(preview, "Confirm", why="No charge.")

    assert await audited(hotel) == [("resolve", "m0"), ("resolve", "m2")]
    assert {action.parameters["done"] for action in await find_actions(hotel.services)} == {False}


async def test_only_the_ticked_keys_are_recorded_as_done(hotel, console, monkeypatch):
    await crashed_keys(hotel, monkeypatch, "sheets", "towels", "napkins")
    page = await console.get("/effects")

    preview = await console.submit(page, "Resolve selected as done", name=boxes_of(page)[:2])
    await console.submit(preview, "Confirm", why="They were washed.")

    assert [item.message_id for item in await effects.find(hotel.services)] == ["napkins"]
    assert [action.parameters["done"] for action in await find_actions(hotel.services)] == [True, True]


async def test_only_the_ticked_refusals_are_lifted(hotel, console):
    for number in range(3):
        await hotel.deliver(booking(f"room-{number}", fault="Unaccounted"), f"m{number}")
    page = await console.get("/effects")

    await console.submit(await console.submit(page, "Lift selected", name=boxes_of(page)[1:]), "Confirm", why="Fixed.")

    assert await audited(hotel) == [("lift", "m1"), ("lift", "m2")]


async def test_a_call_that_is_no_longer_listed_is_corrected_by_its_name(hotel, console):
    await hotel.deliver(booking("1", fault="Uncertain"), "m")
    await hotel.cli.json("effects", "resolve", "m", "charge", "--not-done", "--why", "No charge.")

    entered = {"name": "m", "effect": "charge", "result": '{"chargeId": "ch-7"}'}
    preview = await console.submit(await console.get("/effects"), "Correct this call to done", **entered)
    await console.submit(preview, "Confirm", why="It was charged.")

    last = (await find_actions(hotel.services))[-1]
    assert (last.action, last.parameters["result"]) == ("correct", {"chargeId": "ch-7"})


async def test_release_frees_only_the_keys_that_its_page_had(hotel, console, monkeypatch):
    await crashed_keys(hotel, monkeypatch, "sheets", "towels")
    page = await console.get("/effects")
    await crashed_keys(hotel, monkeypatch, "napkins")

    await console.submit(await console.submit(page, "Release"), "Confirm", why="Nothing was washed.")

    assert [item.message_id for item in await effects.find(hotel.services)] == ["napkins"]


async def test_the_preview_of_a_discard_names_the_call_of_a_once_function(hotel, console, monkeypatch):
    await crashed_keys(hotel, monkeypatch, "sheets")

    preview = await console.submit(await console.get("/parked"), "Discard all")

    assert "Its call of washing is in doubt" in preview


async def test_release_says_when_it_covers_only_the_oldest_keys(hotel, console, monkeypatch):
    monkeypatch.setattr("shared.operations.changes.items.MAX_NAMES", 1)
    await crashed_keys(hotel, monkeypatch, "sheets", "towels")

    preview = await console.submit(await console.get("/effects"), "Release")
    assert "Release the first 1 of 2" in preview
    await console.submit(preview, "Confirm", why="Nothing was washed.")

    assert [item.message_id for item in await effects.find(hotel.services)] == ["towels"]


async def test_only_the_ticked_outbox_messages_are_sent(hotel, console, monkeypatch):
    *ticked, other = await outbox_messages(hotel, monkeypatch, parked=3)

    preview = await console.submit(await console.get("/outbox"), "Send selected", name=ticked)
    await console.submit(preview, "Confirm", why="Fixed.")

    assert [item.name for item in await outbox.parked(hotel.services)] == [other]


async def test_the_values_of_an_outbox_messages_properties_are_shown_on_request(hotel, console, monkeypatch):
    await outbox_messages(hotel, monkeypatch, parked=1)
    page = await console.get("/outbox")

    assert ("language" in page, "Welsh" in page) == (True, False)
    assert "language = Welsh" in html.unescape(await console.follow(page, "Show values"))


async def test_a_timers_steps_are_selected_by_partition_or_by_time(hotel, console):
    for room in ("1", "2", "3"):
        await rejected_step(hotel, room)

    retry = await console.submit(await console.get("/timers"), "Retry these steps", partition="2")
    await console.submit(retry, "Confirm", why="Fixed.")
    assert [action.partitions for action in await find_actions(hotel.services)] == [["2"]]

    refused = await console.submit(await console.get("/timers"), "Skip the steps of this time", 409, time="noon")
    assert value_of("time", refused) == "noon"
    assert "3 unfinished steps" in await console.submit(refused, "Skip the steps of this time", time=DUE)
