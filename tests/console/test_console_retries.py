"""The console keeps what the operator typed, offers only buttons that can work, and returns exact originals."""

# Tests take the imported fixtures as arguments.
# ruff: noqa: F811

import gzip
import html
import re
from unittest.mock import AsyncMock

import pytest
from azure.servicebus import ServiceBusMessage

from shared.operations.audit.trail import find_actions
from shared.operations.environment.services import Services
from shared.operations.errors import ServiceUnavailable
from shared.operations.failed_messages.sources.dead_letters import DeadLetters
from shared.operations.stuck_work import effects
from tests.support.console import console, value_of  # noqa: F401
from tests.support.hotel import booking
from tests.support.hotel_failures import leases_ended, reject  # noqa: F401


@pytest.mark.parametrize("typed", ["ch-9", '{"receipt": "ch-9"}'], ids=["not JSON", "another shape"])
async def test_an_invalid_result_returns_in_its_form(hotel, console, typed):
    await hotel.deliver(booking("3", fault="Uncertain"), "m")

    page = await console.post("/effects/resolve", 409, name="m", effect="charge", answer="done", result=typed)

    assert [value_of(field, page) for field in ("name", "effect", "result")] == ["m", "charge", typed]


async def test_a_blank_reason_returns_to_the_confirmation(hotel, console):
    preview = await console.post("/parked/discard", name=await hotel.park(booking("3"), "e"))

    refused = await console.post("/do", 409, plan=value_of("plan", preview), why="  ")

    assert await find_actions(hotel.services) == []
    assert "1 discarded" in await console.confirm(refused)


@pytest.mark.parametrize("path", ["/dead-letters/resubmit", "/dead-letters/one"])
async def test_a_form_that_meets_an_outage_keeps_the_edit(hotel, console, monkeypatch, path):
    name = await reject(hotel, booking("3", nights="two"))
    monkeypatch.setattr(DeadLetters, "_find", AsyncMock(side_effect=ServiceUnavailable("Service Bus is down.")))

    page = await console.post(path, 503, name=name, editor="yes", body='{"room": "edited"}')

    form = page.partition(f'action="{path}"')[2]
    assert value_of("body", form) == '{"room": "edited"}'


async def test_another_try_finishes_the_remaining_calls(hotel, console, monkeypatch):
    for room in "123":
        await hotel.deliver(booking(room, fault="Unaccounted"), f"m{room}")
    names = [item.full_name for item in await effects.find(hotel.services)]
    preview = await console.post("/effects/close", name=names)
    write_row = Services.write_row

    async def fail_for_the_second(services, table, row):
        if names[1].partition(":")[0] in row.get("Subjects", ""):
            raise ServiceUnavailable("The storage account is down.")
        await write_row(services, table, row)

    with monkeypatch.context() as outage:
        outage.setattr(Services, "write_row", fail_for_the_second)
        stopped = await console.confirm(preview, 503)

    assert "1 closed" in stopped
    assert "2 closed" in await console.confirm(stopped)
    assert await effects.find(hotel.services) == []


async def test_a_call_that_is_resolved_as_not_done_stays_on_its_card_and_can_be_corrected(hotel, console, leases_ended):
    body = booking("3", fault="Uncertain")
    await reject(hotel, body)
    await console.press("/effects/resolve", effect="charge", answer="not-done")

    card = await console.get("/effects")
    assert "makes the call again" in card
    assert re.findall('<button name="answer" value="([^"]+)"', card.partition("</section>")[0]) == ["done"]
    [item] = (await hotel.cli.json("effects", "list", code=1))["items"]
    assert [(call["effect"], call["state"]) for call in item["calls"]] == [("charge", "not-done")]

    form = {field: value_of(field, card.partition('class="call"')[2]) for field in ("name", "effect", "correct")}
    await console.confirm(await console.post("/effects/resolve", **form, answer="done", result='{"chargeId": "ch-5"}'))
    assert "makes the call again" not in await console.get("/effects")
    await hotel.deliver(body, "m")
    assert (await hotel.rooms.read("3", "total")).body["charge"] == "ch-5"


async def test_a_closed_message_offers_no_correction(hotel, console, leases_ended):
    await hotel.deliver(booking("3", fault="Uncertain"), "m")
    await console.press("/effects/resolve", effect="charge", answer="done", result='{"chargeId": "ch-5"}')
    assert "Correct this outcome" in await console.get("/audit")

    assert "can be corrected" not in await console.press("/effects/close")
    assert "Correct this outcome" not in await console.get("/audit")


@pytest.mark.parametrize(
    "body",
    [
        "a\N{NO-BREAK SPACE}b".encode(),
        b"\xef\xbb\xbf{}",
        "é".encode("latin-1"),
        b"a\r\nb",
        gzip.compress(b"{}", mtime=0),
    ],
    ids=["no-break space", "byte order mark", "Latin-1", "CRLF", "gzip"],
)
async def test_an_original_is_downloaded_unchanged(hotel, console, body):
    await hotel.dead_letter(ServiceBusMessage(body, message_id="odd-7", application_properties={"tenant": "north"}))
    preview = await console.post("/dead-letters/discard", name="bookings:1")
    assert ">odd-7<" in preview
    await console.confirm(preview)

    page = await console.follow(await console.get("/audit"), "Show original")
    link = html.unescape(re.search('href="([^"]+)">Download', page)[1])
    response = await console.client.get(console.auth.root + link)

    assert (await response.read(), response.content_disposition.type) == (body, "attachment")
    assert "<dt>tenant</dt><dd>north</dd>" in page
    assert "Encoded" not in page


async def test_the_cookie_does_not_open_a_page_outside_the_secret_path(console):
    [cookie] = console.client.session.cookie_jar

    response = await console.client.get("/audit", headers={"Cookie": f"{cookie.key}={cookie.value}"})

    assert (response.status, console.auth.root in await response.text()) == (403, False)
