"""Which items a confirmed change covers, and how it accounts for those that it cannot change."""

# ruff: noqa: F811

import time
from datetime import UTC, datetime, timedelta
from types import SimpleNamespace
from uuid import uuid4

import pytest
from azure.servicebus import ServiceBusMessage

from shared.idempotency import Create
from shared.operations.audit.earlier_try import FINISHED_EARLIER
from shared.operations.audit.trail import find_actions
from shared.operations.environment.services import Services
from shared.operations.errors import ServiceUnavailable
from shared.operations.stuck_work import outbox
from shared.parking.reading import ParkedRows
from shared.parking.storage_account import TABLE
from tests.console.backlog import APP, app, wash
from tests.operations.environment.test_exported_connections import clean_shell  # noqa: F401
from tests.operations.failed_messages.once.test_poison_queues import POISON, shop  # noqa: F401
from tests.operations.test_what_was_shown import ask, asking  # noqa: F401
from tests.support.console import console, console_for  # noqa: F401
from tests.support.hotel import booking
from tests.support.hotel_jobs import ALL_WASHING, crash_and_copy
from tests.support.hotel_states import FOREIGN
from tests.support.terminal import WHY, run

CAN_CONFIRM = 'name="plan"'


@pytest.fixture
def ask_shop(shop, tmp_path, monkeypatch):
    async def discard(*selection, meanwhile):
        async def act():
            meanwhile()

        words = ("dead-letters", "discard", *selection, *WHY)
        return await asking(shop, tmp_path, monkeypatch)(*words, meanwhile=act, app="label_shop:app")

    return discard


async def test_an_answer_for_a_short_poison_queue_does_not_rely_on_the_clock(shop, ask_shop):
    shop.poison(1, 2)
    shop.clock_lead = timedelta(hours=1)

    await ask_shop("--consumer", POISON, meanwhile=lambda: shop.poison(3))

    assert shop.length() == 1


async def test_an_answer_for_named_messages_does_not_rely_on_the_clock(shop, ask_shop, monkeypatch):
    first, _ = shop.poison(1, 2)
    an_hour_later = SimpleNamespace(time=lambda: time.time() + 3600)
    monkeypatch.setattr("shared.operations.changes.messages.time", an_hour_later)

    await ask_shop(first, meanwhile=lambda: None)

    assert shop.length() == 1


async def test_an_answer_keeps_a_filter_that_has_selected_nothing(shop, ask_shop):
    shop.poison(1)

    ran = await ask_shop("--consumer", POISON, "--reason", "Malformed", meanwhile=lambda: None)

    assert (ran.code, shop.length()) == (0, 1)
    assert "new preview" not in ran.err


async def test_an_answer_does_not_forget_a_name_that_the_poison_queue_lacks(shop, ask_shop):
    [name] = shop.poison(1)
    missing = f"{POISON}:{uuid4()}"

    ran = await ask_shop(name, missing, meanwhile=lambda: None)

    assert shop.length() == 0
    assert ran.code != 0


async def test_a_preview_of_a_named_message_leaves_nothing_out_of_a_long_poison_queue(shop):
    first, *_ = shop.poison(*range(33))

    async with console_for(shop.services) as console:
        preview = await console.post("/dead-letters/discard", name=first)

    assert (CAN_CONFIRM in preview, "not included" in preview) == (True, False)


async def test_a_preview_says_that_the_only_message_is_hidden(shop):
    shop.poison(1)
    shop.queues.get_queue_client(POISON).receive_message(visibility_timeout=600)

    async with console_for(shop.services) as console:
        assert "1 hidden message" in await console.post("/dead-letters/discard", listed="yes", consumer=POISON)


@pytest.mark.parametrize("verb", ["resubmit", "discard"])
async def test_an_answer_for_a_filter_passes_over_an_event_that_a_colleague_has_settled(hotel, ask, verb):
    first, _ = [await hotel.park(booking("1"), id) for id in ("m1", "m2")]

    async def settle_first():
        await hotel.cli.json("parked", verb, first, "--why", "A colleague.")

    ran = await ask("parked", "discard", "--all", *WHY, meanwhile=settle_first, app=APP)

    assert "1 discarded, 1 unavailable" in ran.out
    assert [action.message_id for action in await find_actions(hotel.services) if action.why == WHY[1]] == ["m2"]


async def test_the_action_for_all_leaves_out_the_settled_events_that_the_list_shows(hotel, console):
    settled, waiting = [await hotel.park(booking("1"), id) for id in ("m1", "m2")]
    await hotel.cli.json("parked", "discard", settled, *WHY)

    preview = await console.post("/parked/resubmit", listed="yes", settled="yes")

    assert (waiting in preview, settled in preview) == (True, False)


async def test_a_list_and_its_action_for_all_accept_a_reason_in_lower_case(hotel, console):
    name = await hotel.park(booking("1"), "m")

    assert name in await console.get("/parked?reason=refused")
    preview = await console.post("/parked/discard", listed="yes", reason="refused")

    assert "1 discarded" in await console.confirm(preview)


async def test_a_name_that_was_never_found_stays_an_error(hotel, console):
    await hotel.dead_letter(ServiceBusMessage(booking("1"), message_id="m"))

    alone = await console.post("/dead-letters/discard", 409, name="bookings:9")
    preview = await console.post("/dead-letters/discard", 409, name=["bookings:1", "bookings:9"])
    result = await console.confirm(preview, 409)

    assert ("Not found: bookings:9" in alone, "Not found: bookings:9" in result) == (True, True)
    assert hotel.counts() == (0, 0)


async def test_a_change_that_is_already_made_is_reported_and_not_offered_again(hotel, console):
    for id in ("m1", "m2"):
        await hotel.deliver(booking(id, fault="Unaccounted"), id)
    preview = await console.post("/effects/lift", name="m1")
    await hotel.cli.json("effects", "lift", "m1", "m2", *WHY)

    result = await console.confirm(preview)
    again = await console.post("/effects/lift", name=["m1", "m2"])
    repeated = await hotel.cli.json("effects", "lift", "m1", "m2", *WHY)

    assert FINISHED_EARLIER in result
    assert (FINISHED_EARLIER in again, CAN_CONFIRM in again) == (True, False)
    assert (repeated["count"], repeated["outcome"]) == (0, "allowed to run again")


async def test_only_the_item_with_a_refused_risk_is_skipped(hotel, console):
    body = {"type": "outbox", "destination": "mail", "message": "kept", "unsent": 1}
    for name, fields in (("ours", {}), ("theirs", {"outboxOwner": FOREIGN})):
        await hotel.rooms.commit("1", [Create(outbox.OUTBOX_PREFIX + name, body | fields)])

    preview = await console.post("/outbox/send", name="theirs")
    alone = await hotel.cli.json("outbox", "send", "theirs", *WHY, code=1)
    both = await hotel.cli.json("outbox", "send", "ours", "theirs", *WHY, code=1)

    assert CAN_CONFIRM not in preview
    assert (alone["outcome"], both["outcome"]) == ("skipped", "queued for sending")
    assert [action.subject for action in await find_actions(hotel.services)] == ["ours"]


async def test_a_change_that_fails_halfway_still_reports_what_it_has_done(hotel, monkeypatch):
    for id in ("m1", "m2"):
        await hotel.deliver(booking(id, fault="Unaccounted"), id)
    write_row = Services.write_row

    async def failing(services, table, row):
        if row["RowKey"] == "00000002":
            raise ServiceUnavailable("Storage is down.")
        await write_row(services, table, row)

    monkeypatch.setattr(Services, "write_row", failing)

    result = await hotel.cli.json("effects", "lift", "m1", "m2", *WHY, code=3)

    assert [item["message_id"] for item in result["items"]] == ["m1"]


async def test_a_script_need_not_name_a_local_target(hotel, monkeypatch):
    name = await hotel.park(booking("1"), "m")
    for setting, value in hotel.cli.settings.items():
        monkeypatch.setenv(setting, value)

    ran = await run("--app", APP, "parked", "discard", name, *WHY)

    assert (ran.code, "1 discarded" in ran.out) == (0, True), ran


async def test_a_release_that_leaves_keys_for_another_run_exits_with_1(hotel, monkeypatch):
    monkeypatch.setattr("shared.operations.changes.items.MAX_NAMES", 1)
    for id in ("sheets", "towels"):
        await crash_and_copy(hotel, app, wash, id)

    codes = [(await hotel.cli("effects", "release", *ALL_WASHING.split(), *WHY)).code for _ in range(2)]

    assert codes == [1, 0]


async def test_a_purged_event_is_shown_but_its_body_is_not_saved(hotel, tmp_path):
    name = await hotel.park(booking("1"), "m")
    [row] = [row async for row in ParkedRows(hotel.services.storage).all()]
    purged = {"State": "Discarded", "PurgedAt": datetime.now(UTC).isoformat()}
    await hotel.services.write_row(TABLE, {"PartitionKey": row.place[0], "RowKey": row.place[1], **purged})

    await hotel.cli.json("parked", "show", name)
    refused = await hotel.cli.json("parked", "show", name, "--save-body", tmp_path / "body", code=2)

    assert ("purged" in refused["error"], (tmp_path / "body").exists()) == (True, False)
