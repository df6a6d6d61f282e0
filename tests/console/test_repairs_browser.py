"""In a real browser, an operator repairs a session, keeps the outbox's order, sees each cause and finds a document."""

# Tests take the imported fixtures as arguments.
# ruff: noqa: F811

import json

import pytest
from azure.servicebus import ServiceBusMessage

from shared.app import IdempotentApp
from shared.console.server import serving
from shared.idempotency import Create
from shared.operations.audit.trail import find_actions
from shared.operations.stuck_work import sessions
from tests.operations.failed_messages.once.test_poison_queues import shop  # noqa: F401
from tests.operations.stuck_work.test_outbox_order import Outage
from tests.support.browser import CHROMIUM, browser
from tests.support.hotel import COMMON, book, booking
from tests.support.hotel_states import block, work

from .test_console_browser import click, confirm, page  # noqa: F401

pytestmark = pytest.mark.skipif(not CHROMIUM, reason="No browser is installed: apt install chromium")

APP = f"{__name__}:app"
app = IdempotentApp(database="hotel")
app.queue("mail")
OPTIONS = COMMON | {"container": app.container("rooms", partition_key="/room")}
BY_SESSION = {"partition": lambda delivery: delivery.session_id}
"""Even a body that cannot be read then blocks its session."""
app.on_queue("bookings", function_name="bookings", **OPTIONS)(book)
app.on_queue("stays", function_name="stays", sessions=True, **OPTIONS | BY_SESSION)(book)

TIMES = "\N{MULTIPLICATION SIGN}"


async def text_of(page):
    return await page.until("document.body.innerText")


async def block_with(hotel, first_body):
    async with hotel.services.service_bus().get_queue_sender("stays") as sender:
        for id, body in (("first", first_body), ("second", booking("7"))):
            await sender.send_messages(ServiceBusMessage(body, message_id=id, session_id="7"))
    await work(hotel, 2, "7")


async def test_a_session_is_repaired_after_its_first_message_was_corrected(hotel, page):
    await block_with(hotel, b"not JSON")
    await block(hotel, "other")
    await click(page, "Dead-lettered", "stays:1")
    await click(page, "stays:1", "Edit and resubmit")
    await page.clicks("Show body")
    await page.writes("body", booking("7", nights=2).decode())
    await click(page, "Resubmit…", "1 would be resubmitted")
    await confirm(page, "It was cut off.", "1 resubmitted")
    await work(hotel, 1, "7")

    await click(page, "Sessions", "Waits for second")
    await page.shows("stays:other")
    await page.until("(document.querySelector('form:has([value=\"stays:7\"]) .primary').click(), true)")
    await page.shows("would be repaired")
    await confirm(page, "The first is done.", "0 of 1 messages")
    await work(hotel, 1, "7")
    await page.shows("The session is open.")

    assert await hotel.nights("7") == 3


async def test_a_session_whose_handler_keeps_raising_is_repaired_without_that_message(hotel, page):
    await block_with(hotel, booking("7", fault="Failed"))
    await click(page, "Sessions", "KeyError")
    await page.shows("Repair…")

    await click(page, "Overview", "Unblock…")
    await click(page, "Repair without", "This cannot be undone.")
    await confirm(page, "It is a test booking.", "Running")
    await work(hotel, 1, "7")
    await page.shows("The session is open.")

    assert (await hotel.nights("7"), await sessions.find(hotel.services)) == (1, [])


async def test_an_outgoing_message_that_was_sent_too_early_keeps_its_turn(hotel, page):
    outage = Outage(hotel)
    for _ in range(3):
        await outage.publish()
    await outage.relay()

    await click(page, "Outbox", "Send 3 parked messages")
    await click(page, "Send…", "1 would be queued")
    await page.shows(outage.published[0])
    await confirm(page, "It may work now.", "1 queued for sending")
    await outage.relay()
    outage.end()

    await click(page, "Outbox", "Send 3 parked messages")
    await click(page, "Send 3 parked messages", "3 would be queued")
    await confirm(page, "The queue exists now.", "3 queued for sending")
    await outage.relay()

    assert outage.arrived == outage.published


async def test_the_preview_of_a_discard_shows_a_cause_that_differs_in_one_number(hotel, page):
    statuses = [410] * 130 + [503] * 20
    bus = hotel.services.service_bus()
    async with bus.get_queue_sender("bookings") as sender, bus.get_queue_receiver("bookings") as receiver:
        await sender.send_messages([ServiceBusMessage(booking("1"), message_id=f"m{n}") for n in range(150)])
        for parcel, status in enumerate(statuses):
            [received] = await receiver.receive_messages(1, 30)
            await receiver.dead_letter_message(received, "Refused", f"Gateway said {status} for parcel {parcel}")

    await click(page, "Overview", f"150 {TIMES} Refused")
    await click(page, f"150 {TIMES} Refused", "Discard all 150")
    await click(page, "Discard all", "150 would be discarded")

    above_confirm = " ".join((await text_of(page)).partition("Confirm")[0].split())
    assert f"130 {TIMES} Refused: Gateway said 410" in above_confirm
    assert f"20 {TIMES} Refused: Gateway said 503" in above_confirm


async def test_a_document_of_a_large_partition_and_its_history_lead_to_each_other(hotel, page):
    await hotel.deliver(booking("7"), "its-writer")
    for start in range(0, 350, 50):
        await hotel.rooms.commit("7", [Create(f"guest-{n}", {}) for n in range(start, start + 50)])
    await hotel.deliver(booking("7", fault="Uncertain"), "a-neighbour")

    await click(page, "History", "Message history")
    await page.writes("id", "total")
    await click(page, "Search", "its-writer")
    await click(page, "Open the document", "Document total")
    await page.writes("documents", json.dumps(json.loads(await page.reads("documents")) | {"view": "sea"}))
    await click(page, "Save", "Saved 1 document")

    await click(page, "History", "Message history")
    await page.writes("id", "total")
    await click(page, "Search", "rooms/7/total")
    await click(page, "Open the document", "Document total")
    await click(page, "Message history", "its-writer")

    own = await text_of(page)
    assert ("rooms/7/total: " in own, "a-neighbour" in own) == (True, False)


@pytest.mark.parametrize(
    ("field", "text", "advice"),
    [
        ("new_id", "other", "in the body"),
        ("properties", "id=other", "in the body"),
        ("body", "not JSON", "would be parked"),
    ],
)
async def test_an_edit_that_a_storage_queue_cannot_carry_is_refused(shop, tmp_path, field, text, advice):
    for address in ("Ann", "Bob"):
        shop.add(shop.text(json.dumps({"id": "1", "to": address}).encode()), queue="labels")
        await shop.run_function()

    async with serving(shop.services, tmp_path) as url, browser(tmp_path / "profile") as page:
        await page.goes_to(url)
        await click(page, "Parked", "FingerprintMismatch")
        await click(page, "label:", "Edit and resubmit")
        await click(page, "Show body", "Download the body")
        await page.writes(field, text)
        await click(page, "Resubmit…", "Preview")
        preview = await text_of(page)

    assert (advice in preview, "Confirm" in preview) == (True, False), preview
    assert (shop.length("labels"), await find_actions(shop.services)) == (0, [])
