"""A result accounts for every item and offers another try, and the browser can go back to a preview."""

# ruff: noqa: F811

from azure.servicebus import ServiceBusMessage
from azure.servicebus.aio import ServiceBusReceiver

from shared.console.previews import SavedPreviews
from shared.operations.audit.trail import find_actions
from tests.operations.failed_messages.once.test_poison_queues import POISON, shop  # noqa: F401
from tests.operations.test_lost_connections import drop_broker_at
from tests.support.console import console, console_for, value_of  # noqa: F401
from tests.support.hotel import booking


async def dead_letters(hotel, count):
    await hotel.dead_letter(*(ServiceBusMessage(booking(str(n)), message_id=f"m{n}") for n in range(count)))


async def test_a_try_that_meets_the_locks_of_a_lost_connection_offers_another(hotel, console, monkeypatch):
    await dead_letters(hotel, 6)
    preview = await console.submit(await console.get("/dead-letters"), "Discard all")
    drop_broker_at(hotel, monkeypatch, ServiceBusReceiver, "complete_message", 1)
    stopped = await console.confirm(preview, 503)

    too_early = await console.submit(stopped, "Try again")
    assert "locked by another receiver" in too_early
    hotel.bus.advance(61)
    finished = await console.submit(too_early, "Try again")

    assert hotel.counts() == (0, 0)
    assert "Try again" not in finished


async def test_the_result_for_a_long_poison_queue_accounts_for_all_messages(shop):
    shop.poison(*range(40))
    async with console_for(shop.services) as console:
        preview = await console.submit(await console.get(f"/dead-letters?consumer={POISON}"), "Resubmit all")
        result = await console.submit(preview, "Confirm", why="Fixed.")

    assert "32 resubmitted" in result
    assert "8 more are not included" in result
    assert shop.length() == 8


async def test_the_result_for_a_long_list_accounts_for_all_messages(hotel, console, monkeypatch):
    monkeypatch.setattr("shared.operations.changes.messages._MAX_LISTED", 2)
    bodies = [b"not JSON", *(booking(str(number)) for number in range(5))]
    await hotel.dead_letter(*(ServiceBusMessage(body, message_id=f"m{index}") for index, body in enumerate(bodies)))

    result = await console.confirm(await console.post("/dead-letters/resubmit", listed="yes"))

    assert "2 resubmitted, 1 skipped" in result
    assert "3 more are not included" in result


async def test_the_result_accounts_for_a_message_that_has_gone_since_the_preview(hotel, console):
    await dead_letters(hotel, 2)
    preview = await console.post("/dead-letters/discard", listed="yes")
    await hotel.cli.json("dead-letters", "resubmit", "bookings:1", "--why", "A colleague.")

    result = await console.confirm(preview)

    assert "1 discarded, 1 unavailable" in result


async def test_a_preview_and_a_result_open_again_without_their_forms(hotel, console):
    await dead_letters(hotel, 1)

    async def address_after(path, **form):
        origin = {"Origin": str(console.client.make_url("/").origin())}
        data = {"token": console.auth.form_token, **form}
        response = await console.client.post(console.auth.root + path, data=data, headers=origin)
        assert response.method == "GET"
        return response.url.path_qs.removeprefix(console.auth.root)

    preview = await console.get(await address_after("/dead-letters/discard", name="bookings:1"))
    result = await console.get(await address_after("/do", plan=value_of("plan", preview), why="Obsolete."))

    assert "1 discarded" in result
    assert len(await find_actions(hotel.services)) == 1


async def test_a_form_that_was_never_previewed_cannot_be_confirmed(hotel, console):
    await hotel.deliver(booking("1", fault="Unaccounted"), "m")
    origin = {"Origin": str(console.client.make_url("/").origin())}
    form = {"token": console.auth.form_token, "name": "m"}
    response = await console.client.post(f"{console.auth.root}/effects/close", data=form, headers=origin)

    await console.post("/do", 409, plan=response.url.query["plan"], why="From the address bar.")

    assert await find_actions(hotel.services) == []


async def test_a_saved_preview_is_confirmed_by_the_next_console_process(hotel, tmp_path_factory):
    await dead_letters(hotel, 2)
    folder = tmp_path_factory.mktemp("previews")
    async with console_for(hotel.services, previews=SavedPreviews(folder)) as first:
        preview = await first.post("/dead-letters/discard", name="bookings:1")

    async with console_for(hotel.services, previews=SavedPreviews(folder)) as second:
        await second.confirm(preview)

    assert hotel.counts() == (0, 1)
