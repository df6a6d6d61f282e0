"""A stored item that is damaged, or that a newer release has written, is reported and does not hide the others."""

# Tests take the imported fixtures as arguments.
# ruff: noqa: F811

from functools import partial
from unittest.mock import AsyncMock

import pytest
from azure.servicebus import ServiceBusMessage

from shared.app import IdempotentApp
from shared.console.rendering import _TITLES
from shared.idempotency import Replace, TransientFailure
from shared.operations.audit import trail
from shared.operations.stuck_work import effects, outbox, sessions
from shared.parking.reading import ParkedRows
from shared.parking.storage_account import TABLE
from shared.timers.record import Record
from tests.support import hotel_states as states
from tests.support.console import console  # noqa: F401
from tests.support.hotel import CHARGE, COMMON, book, booking, night_audit
from tests.support.hotel_jobs import add_timer, rejected_step

APP = f"{__name__}:app"
app = IdempotentApp(database="hotel")
app.queue("mail")
rooms = app.container("rooms", partition_key="/room")
OPTIONS = COMMON | {"container": rooms}
app.on_queue("bookings", function_name="bookings", **OPTIONS)(book)
app.on_queue("stays", function_name="stays", sessions=True, **OPTIONS)(book)
app.on_webhook("portal", function_name="portal", **OPTIONS)(book)
app.on_timer("0 0 0 1 1 *", name="night-audit", container=rooms, effects=[CHARGE])(night_audit)
add_timer(app, rooms)

LEFT_OUT = "damaged, or a newer release"


async def edit(hotel, partition, id, damage):
    document = await hotel.rooms.read(partition, id)
    body = dict(document.body)
    damage(body)
    await hotel.rooms.commit(partition, [Replace(id, body, document.etag)])


async def edit_faulty(hotel, items, damage):
    [faulty] = [item for item in items if item.partition == "faulty"]
    await edit(hotel, "faulty", faulty.stored.id, damage)


async def calls(hotel, damage):
    for room in ("faulty", "healthy"):
        await hotel.deliver(booking(room, fault="Uncertain"), room)
    await edit_faulty(hotel, await effects.find(hotel.services), damage)


async def blocked_sessions(hotel, damage):
    for room in ("faulty", "healthy"):
        await hotel.deliver(booking(room, fault="Refused"), room, "stays", session_id=room)
    await edit_faulty(hotel, await sessions.find(hotel.services), damage)


async def outbox_messages(hotel, damage, state):
    for room in ("faulty", "healthy"):
        await hotel.deliver(booking(room, confirm=True), room)

    for stored in [stored async for stored in hotel.services.queries("rooms").whole_outbox()]:
        refusal = states.REFUSAL | {"description": stored.partition}
        await edit(hotel, stored.partition, stored.id, partial(dict.update, **{state: refusal}))
    await edit_faulty(hotel, await outbox.find(hotel.services), damage)


async def timer_records(hotel, damage):
    await rejected_step(hotel, "healthy")
    record = await Record.read(hotel.rooms, "night-audit")
    await record.save()
    await edit(hotel, record._partition, record._id, lambda body: damage(body["timer"]))


async def calls_beside_timer(hotel, damage):
    await hotel.deliver(booking("healthy", fault="Uncertain"), "healthy")
    await hotel.deliver(booking("1", fault="Uncertain"), "m")
    [call] = [item for item in await effects.find(hotel.services) if item.partition == "1"]
    await edit(hotel, "1", call.stored.id, lambda body: body["marker"].update(consumer="night-audit"))
    await timer_records(hotel, damage)


async def audit_rows(hotel, damage):
    for why in ("faulty", "healthy"):
        await hotel.cli.json("parked", "discard", await hotel.park(booking("1"), why), "--why", why)

    [row] = [dict(row) async for row in hotel.services.read_rows(trail.TABLE, "Why eq 'faulty'")]
    damage(row)
    await hotel.services.write_row(trail.TABLE, row)


async def parked_rows(hotel, damage):
    damage(columns := {})
    await parked_events(hotel, columns)


parked_outbox = partial(outbox_messages, state="parked")
refused_outbox = partial(outbox_messages, state="refused")

# The list, what fills it, what happens to one item, and a part of the name under which that item is reported.
CASES = {
    "claim without a field": ("effects", calls, lambda body: body["marker"].pop("consumer"), "faulty"),
    "newer claim": ("effects", calls, lambda body: body["marker"].update(schema=99, effects=[]), "faulty"),
    "entry without a field": ("sessions", blocked_sessions, lambda body: body["awaited"][0].pop("reason"), "faulty"),
    "entry of another type": ("sessions", blocked_sessions, lambda body: body.update(awaited=[7]), "faulty"),
    "parked without a field": ("outbox", parked_outbox, lambda body: body["parked"].pop("reason"), "faulty"),
    "refused of another type": ("outbox", refused_outbox, lambda body: body.update(refused=True), "faulty"),
    "column of another type": ("parked", parked_rows, lambda row: row.update(SequenceNumber="0"), "portal"),
    "invalid time": ("parked", parked_rows, lambda row: row.update(ParkedAt="yesterday"), "portal"),
    "newer record": ("timers", timer_records, lambda fields: fields.update(format=99), "night-audit"),
    "record without a field": ("timers", timer_records, lambda fields: fields.pop("steps"), "night-audit"),
    "row with invalid JSON": ("audit", audit_rows, lambda row: row.update(Subjects="["), "00000001"),
    "time as text": ("audit", audit_rows, lambda row: row.update(At="2026-01-31T12:00:00Z"), "00000001"),
}


@pytest.mark.parametrize(("section", "arrange", "damage", "name"), CASES.values(), ids=CASES)
async def test_an_unreadable_item_is_named_and_the_others_are_listed(hotel, console, section, arrange, damage, name):
    await arrange(hotel, damage)

    page = await console.get(f"/{section}")
    [notice] = [line for line in page.splitlines() if LEFT_OUT in line]
    assert name in notice
    assert "healthy" in page

    listed = await hotel.cli.json(section, "list", code=2)
    assert listed["count"] == 1
    assert name in listed["error"]

    if section != "audit":
        overview = await console.get("/")
        assert f"<b>1</b> {_TITLES[section]}" in overview
        assert LEFT_OUT in overview or "Not checked" in overview


async def test_a_list_does_not_claim_to_be_empty_if_its_only_item_is_unreadable(hotel, console):
    await hotel.deliver(booking("faulty", fault="Uncertain"), "m")
    await edit_faulty(hotel, await effects.find(hotel.services), lambda body: body["marker"].pop("consumer"))

    listed = await hotel.cli("effects", "list")
    status = await hotel.cli("status")

    assert "No " not in listed.out
    assert (status.code, LEFT_OUT in status.err) == (3, True)
    assert "Nothing needs attention" not in status.out + await console.get("/")


async def test_an_unreadable_record_of_a_timer_hides_no_call(hotel):
    await calls_beside_timer(hotel, lambda fields: fields.update(format=99))

    listed = await hotel.cli.json("effects", "list", code=2)

    assert (listed["count"], "timer night-audit" in listed["error"]) == (2, True)


async def test_an_outage_is_not_blamed_on_an_item(console, monkeypatch):
    monkeypatch.setattr(Record, "read", AsyncMock(side_effect=TransientFailure("No response.")))

    assert LEFT_OUT not in await console.get("/timers", 503)


async def parked_events(hotel, columns):
    """Return the name of the event whose row gets these columns."""
    await hotel.park(booking("1"), "healthy")
    name = await hotel.park(booking("1"), "faulty")
    [place] = [row.place async for row in ParkedRows(hotel.services.storage).all() if row.message_id == "faulty"]
    await hotel.services.write_row(TABLE, {"PartitionKey": place[0], "RowKey": place[1], **columns})
    return name


@pytest.mark.parametrize("message", ["{", "{}", "[]"])
async def test_a_parked_event_with_unreadable_content_is_listed(hotel, console, message):
    name = await parked_events(hotel, {"Message": message})

    page = await console.get("/parked")
    overview = await console.get("/")

    assert ("healthy" in page, f"no longer exists: {name}" in page) == (True, True)
    assert ("<b>2</b> Parked events" in overview, f"{name} cannot be opened" in overview) == (True, True)


@pytest.mark.parametrize("fields", ['{"code":"FromTheFuture"}', '{"code":7}', "{", "[]"])
async def test_a_dead_letter_with_unreadable_fields_is_listed(hotel, console, fields):
    bus = hotel.services.service_bus()
    async with bus.get_queue_sender("bookings") as sender, bus.get_queue_receiver("bookings") as receiver:
        for id, description in (("faulty", f"No. [idempotency {fields}]"), ("healthy", "No.")):
            await sender.send_messages(ServiceBusMessage(booking("1"), message_id=id))
            [message] = await receiver.receive_messages(1, 30)
            await receiver.dead_letter_message(message, "Refused", description)

    page = await console.get("/dead-letters")

    assert ("faulty" in page, "healthy" in page) == (True, True)
    assert "<b>2</b> Dead-lettered messages" in await console.get("/")
