"""Tests an app that uses Table storage (Azurite) as well as Cosmos DB.

The operator commands, an HTTP resource and the timer that deletes expired markers must all work on the table.
"""

from contextlib import aclosing
from datetime import UTC, datetime, timedelta

import azure.functions as func
from azure.servicebus import ServiceBusMessage

from shared.app import Adapters, Runtime
from shared.app.wiring.triggers import functions_for
from shared.idempotency import Processed
from shared.transports import http_resource
from tests.contract.conftest import ShiftedClock
from tests.support.hotel import booking
from tests.support.terminal import WHY, with_reason

APP = "tests.operations.stores_app:app"


async def test_explain_finds_a_message_by_id_and_by_partition(hotel):
    await hotel.deliver(booking("O'Neil/1"), "m1")
    await hotel.deliver(booking("2"), "it's @e1", "portal", source="/unknown")
    for id, expected in {"m1": "rooms O'Neil/1: total", "O'Neil/1": "m1", "it's @e1": "rooms 2: total"}.items():
        assert expected in (await hotel.cli("explain", id)).out


async def test_rates_count_recent_markers(hotel):
    for id in "abc":
        await hotel.deliver(booking(id), id)
    queries, now = hotel.services.queries, datetime.now(UTC)
    assert [name for name, _ in await queries("rooms").processed_since(now - timedelta(minutes=1), 2)] == [
        "bookings"
    ] * 2
    assert await queries("rooms").processed_since(now + timedelta(minutes=1), 2) == []


async def test_only_unprocessed_messages_are_resubmitted(hotel):
    await hotel.deliver(booking("1"), "done")
    await hotel.dead_letter(*(ServiceBusMessage(booking("1"), message_id=id) for id in ("done", "new")))
    await hotel.cli.json("dead-letters", "resubmit", "bookings:1", "bookings:2", *WHY)
    assert hotel.counts() == (1, 0)
    await hotel.cli.json("parked", "resubmit", await hotel.park(booking("1"), "e1"), *WHY)
    assert await hotel.nights("1") == 2


async def test_a_blocked_session_is_listed_and_unblocked(hotel):
    await hotel.deliver(booking("2"), "fine", "table-stays")
    await hotel.deliver(booking("1", fault="Refused"), "m", "table-stays")
    [group] = (await hotel.cli.json("status", code=1))["groups"]
    assert group["count"] == 1
    await hotel.cli.json(*with_reason(group["next_step"]["otherwise"]["arguments"]))
    assert isinstance(await hotel.deliver(booking("1"), "next", "table-stays"), Processed)


async def test_doctor_and_the_health_check_report_a_missing_table(hotel):
    assert (await hotel.cli("doctor")).out.count("ok   table rooms") == 2
    await hotel.services.runtime.table("rooms").table.delete_table()
    assert await hotel.services.runtime.ailment() == "TableError"
    for command in (["doctor"], ["sessions", "list"]):
        ran = await hotel.cli(*command)
        assert ran.code
        assert all(text in ran.out + ran.err for text in ("Create the table", "AzureWebJobsStorage")), ran


async def test_a_resource_takes_the_etag_that_it_returned(hotel):
    async def put(name, **headers):
        headers["Content-Type"] = "application/json"
        body = f'{{"name": "{name}"}}'.encode()
        request = func.HttpRequest("PUT", "/api/guests/g", headers=headers, route_params={"id": "g"}, body=body)
        return await http_resource.put(hotel.services.runtime.resources["guest"], request)

    first = {"If-Match": (await put("a")).headers["ETag"]}
    assert [(await put(name, **first)).status_code for name in "bc"] == [200, 412]


async def test_the_timer_purges_markers_after_their_retention(hotel):
    await hotel.deliver(booking("1"), "e1", "portal")
    clock = ShiftedClock()
    async with aclosing(
        Runtime(hotel.services.runtime.declarations, hotel.cli.settings, Adapters(clock=clock))
    ) as later:
        functions = [each.build() for each in functions_for(later)]
        [timer] = [each.get_user_function() for each in functions if each.get_function_name() == "purge_tables"]

        async def rows_after(days):
            clock.ahead = days * 86_400
            await timer(None)
            return {row["RowKey"] async for row in later.table("rooms").table.list_entities()}

        assert len(await rows_after(1) - {"~marker-fence"}) == 2
        assert await rows_after(3) == {"total"}
