"""In a real browser, a confirmation changes only what was shown, tells the truth, and loses nothing that was typed."""

import json
from collections import Counter
from itertools import count

import aiohttp
import pytest
from aiohttp import web
from aiohttp.test_utils import TestServer
from azure.servicebus import ServiceBusMessage
from azure.servicebus.aio import ServiceBusReceiver

from shared.console.server import serving
from shared.operations.audit.trail import Audit, find_actions
from shared.operations.environment.services import Services
from shared.operations.errors import ServiceUnavailable
from shared.operations.stuck_work import effects
from tests.support.browser import CHROMIUM, browser
from tests.support.hotel import booking
from tests.support.hotel_failures import reject

pytestmark = pytest.mark.skipif(not CHROMIUM, reason="No browser is installed: apt install chromium")

IN_DOUBT = booking("12", fault="Uncertain")


@pytest.fixture
async def page(hotel, tmp_path):
    async with serving(hotel.services, tmp_path) as url, browser(tmp_path / "profile") as tab:
        await tab.emulates(1280)
        await tab.goes_to(url)
        await tab.shows("Throughput")
        yield tab


async def click(page, words, then):
    await page.clicks(words)
    await page.shows(then)


async def confirm(page, why, then):
    await page.writes("why", why)
    await click(page, "Confirm", then)


async def control(hotel, path, **body):
    async with aiohttp.request("POST", f"http://127.0.0.1:{hotel.bus.control_port}{path}", json=body) as response:
        assert response.status == 200


async def dead_letter_ids(hotel):
    return {each["message_id"] for each in (await hotel.cli.json("dead-letters", "list"))["messages"]}


async def enter(page, words, then):
    await page.tabs_to(words)
    await page.presses("Enter")
    await page.shows(then)


async def type_into(page, label, text):
    await page.tabs_to(label)
    await page.types(text)


async def toggle(page, label):
    await page.tabs_to(label)
    await page.presses(" ")


async def test_with_the_keyboard_alone_a_card_is_charged_again_only_while_the_risk_is_ticked(hotel, page):
    name = await reject(hotel, booking("3", fault="Unaccounted"))
    await enter(page, "Dead-lettered", "Resubmit all")
    await enter(page, name, "Edit and resubmit")
    await type_into(page, "New message id", "other")
    await page.presses("Enter")
    await page.shows("Accept the risk repeated-call")
    await toggle(page, "Accept the risk")
    await enter(page, "Preview again", "1 would be resubmitted")
    await page.shows("these calls are made again: charge")

    await toggle(page, "Accept the risk")
    await type_into(page, "Reason", "Refunded.")
    await enter(page, "Confirm", "1 skipped")
    assert (hotel.counts(), await find_actions(hotel.services)) == ((0, 1), [])

    await toggle(page, "Accept the risk")
    await enter(page, "Preview again", "1 would be resubmitted")
    await enter(page, "Confirm", "1 resubmitted")
    [action] = await find_actions(hotel.services)
    assert (action.why, action.parameters["accepted_risks"]) == ("Refunded.", ["repeated-call"])
    assert (action.parameters["new_id"], hotel.counts()) == ("other", (1, 0))


async def test_with_the_keyboard_alone_only_the_ticked_calls_are_resolved(hotel, page):
    for id in ("first", "second", "third"):
        await reject(hotel, IN_DOUBT, id)
    await enter(page, "Effects", "Idempotency key")
    for id in ("first", "third"):
        await toggle(page, f"Select {id}")
    await enter(page, "Resolve selected as not done", "2 would be resolved as not done")

    await type_into(page, "Reason", "No charge.")
    await page.presses("Enter")
    await page.shows("2 resolved as not done")

    assert [action.message_id for action in await find_actions(hotel.services)] == ["first", "third"]


async def test_discarding_a_group_leaves_the_group_whose_cause_contains_its_text(hotel, page):
    for id in ("short-1", "short-2"):
        await reject(hotel, booking("4", nights="many"), id)
    longer = {"long-1", "long-2", "long-3"}
    for id in longer:
        await reject(hotel, booking("4", nights="many", after="some"), id)

    await click(page, "Overview", "3 \N{MULTIPLICATION SIGN} Malformed")
    await click(page, "2 \N{MULTIPLICATION SIGN} Malformed", "Discard all 2")
    await click(page, "Discard all", "2 would be discarded")
    await confirm(page, "Test data.", "2 discarded")

    assert await dead_letter_ids(hotel) == longer


async def test_a_dropped_connection_leaves_a_true_result_and_audit_trail(hotel, page, monkeypatch):
    ids = {f"m{number}" for number in range(150)}
    await hotel.dead_letter(*(ServiceBusMessage(booking("5"), message_id=id) for id in ids))
    monkeypatch.setattr("shared.operations.failed_messages.sources.dead_letters._PAGE", 50)
    complete, calls = ServiceBusReceiver.complete_message, count(1)

    async def complete_and_drop(receiver, message):
        if next(calls) == 70:
            await control(hotel, "/connections/drop")
        await complete(receiver, message)

    monkeypatch.setattr(ServiceBusReceiver, "complete_message", complete_and_drop)
    await click(page, "Dead-lettered", "Discard all 150")
    await click(page, "Discard all", "150 would be discarded")
    assert await page.until("document.querySelector('[name=why]').getBoundingClientRect().bottom < innerHeight")
    await confirm(page, "Expired.", "Result: Discard")

    gone = ids - await dead_letter_ids(hotel)
    actions = await find_actions(hotel.services)
    succeeded = {action.message_id for action in actions if action.outcome == "succeeded"}
    unknown = {action.message_id for action in actions if action.outcome.startswith("unknown")}
    assert 50 <= len(succeeded) < 150
    assert succeeded <= gone <= succeeded | unknown
    await page.shows(f"{len(succeeded)} discarded")

    hotel.bus.advance(600)
    await click(page, "Try again", f"{150 - len(gone)} discarded")
    assert hotel.counts() == (0, 0)
    succeeded = Counter(each.message_id for each in await find_actions(hotel.services) if each.outcome == "succeeded")
    assert max(succeeded.values()) == 1


async def test_an_edit_survives_an_outage_of_the_broker(hotel, page):
    name = await reject(hotel, booking("6", nights="two"))
    await click(page, "Dead-lettered", name)
    await page.clicks(name)
    await page.clicks("Show body")
    await page.writes("body", booking("6", nights=2).decode())
    await click(page, "Resubmit…", "1 would be resubmitted")

    await control(hotel, "/connections/refuse", refuse=True)
    await confirm(page, "The guest has called.", "Try again")
    await control(hotel, "/connections/refuse", refuse=False)
    await page.shows("Continue editing")
    await click(page, "Try again", "1 resubmitted")

    [copy] = await hotel.queued()
    assert b"".join(copy.body) == booking("6", nights=2)
    assert [action.why for action in await find_actions(hotel.services)] == ["The guest has called."]


async def test_an_old_preview_does_not_resolve_a_later_call(hotel, page):
    await reject(hotel, IN_DOUBT)
    await click(page, "Effects", "Idempotency key")
    await click(page, "Resolve as not done", "would be resolved")

    colleague = await Audit.begin(hotel.services, "A colleague.")
    await effects.resolve(hotel.services, "m", colleague, effect="charge", result=None)
    await hotel.deliver(IN_DOUBT, "m")
    await confirm(page, "The provider has no charge.", "has changed since")

    assert [item.state for item in await effects.find(hotel.services)] == [effects.IN_DOUBT]
    assert "Try again" not in await page.until("document.body.innerText")


async def test_the_editor_does_not_erase_a_handlers_change(hotel, page):
    await hotel.deliver(booking("8", nights=2), "first")
    await click(page, "Documents", "total")
    await click(page, "total", "Save")
    edited = json.dumps(json.loads(await page.reads("documents")) | {"view": "sea"})

    await hotel.deliver(booking("8", nights=3), "second")
    await page.writes("documents", edited.replace(",", ""))
    await enter(page, "Save", "Expected one JSON object")
    await page.writes("documents", edited)
    await enter(page, "Save", "has changed since")

    assert (await hotel.nights("8"), await page.reads("documents")) == (5, edited)
    await page.shows('"nights": 5')
    await page.writes("documents", json.dumps(json.loads(edited) | {"nights": 5}))
    await click(page, "Save", "Saved 1 document")
    assert (await hotel.rooms.read("8", "total")).body["view"] == "sea"


async def test_another_try_after_an_outage_has_the_typed_result_and_reason(hotel, page, monkeypatch):
    await reject(hotel, IN_DOUBT)
    await click(page, "Effects", "Idempotency key")
    await page.writes("result", '{"chargeId": "ch-77"}')
    await click(page, "Resolve as done", "would be resolved")

    async def unreachable(*_):
        raise ServiceUnavailable("The storage account is down.")

    with monkeypatch.context() as outage:
        outage.setattr(Services, "write_row", unreachable)
        await confirm(page, "The provider has it.", "The storage account is down.")
    await page.reloads()
    await page.shows("The storage account is down.")
    assert await page.reads("why") == "The provider has it."
    await click(page, "Try again", "1 resolved as done")

    [action] = await find_actions(hotel.services)
    assert (action.why, action.parameters["result"]) == ("The provider has it.", {"chargeId": "ch-77"})


async def test_another_local_server_gets_no_cookie_and_no_address(page):
    received = []

    async def record(request):
        received.append({"Cookie", "Referer"} & set(request.headers))
        return web.Response(text="Another server")

    other = web.Application()
    other.router.add_get("/", record)
    async with TestServer(other, host="127.0.0.1") as server:
        await page.until(f"location.href = {str(server.make_url('/'))!r}")
        await page.shows("Another server")

    assert received == [set()]
