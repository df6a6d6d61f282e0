"""Tests that the operator commands that change data work with nested, numeric and hierarchical partition keys."""

from datetime import UTC, datetime, timedelta

import pytest

from shared.idempotency import Create, Processed, Reason, Rejected, Replace
from shared.operations.stuck_work import outbox
from tests.support.hotel import booking
from tests.support.terminal import WHY, with_reason

from ..stores_app import KEYS

APP = "tests.operations.stores_app:app"
pytestmark = pytest.mark.parametrize("kind", KEYS)


async def listed(hotel, command):
    return sorted((await hotel.cli.json(command, "list", code=1))["items"], key=lambda each: each["partition"])


async def test_an_outbox_message_is_given_up_sent_and_discarded(hotel, kind):
    await hotel.deliver(booking("0", confirm=True), "m", kind)
    store = hotel.services.runtime.stores[kind]
    [stored] = await hotel.services.queries(kind).unsent(datetime.now(UTC))
    name = stored.id.removeprefix("outbox-")

    async def give_up():
        document = await store.read(stored.partition, stored.id)
        assert "unsent" in document.body
        await store.commit(stored.partition, [Replace(stored.id, {**document.body, "unsent": 1}, document.etag)])
        await hotel.cli.json("outbox", "give-up", name, *WHY)
        assert [each.state for each in await outbox.find(hotel.services)] == [outbox.PARKED]

    await give_up()
    await hotel.cli.json("outbox", "send", name, *WHY)
    await give_up()
    await hotel.cli.json("outbox", "discard", name, *WHY)
    assert await store.read(stored.partition, stored.id) is None


async def test_calls_with_one_key_are_resolved_closed_and_lifted_in_their_own_partitions(hotel, kind):
    bodies = [booking("0", fault="Uncertain"), booking("1", fault="Unaccounted"), booking("2", fault="Unaccounted")]
    for body in bodies:
        await hotel.deliver(body, "m", kind)
    resolved, closed, lifted = await listed(hotel, "effects")
    await hotel.cli.json("effects", "resolve", resolved["name"], "charge", "--done", '{"chargeId": "9"}', *WHY)
    await hotel.cli.json("effects", "close", closed["name"], *WHY)
    await hotel.cli.json("effects", "lift", lifted["name"], *WHY)
    store = hotel.services.runtime.stores[kind]
    for each in (closed, lifted):
        await store.commit(each["partition"], [Create("fixed", {})])
    assert [type(await hotel.deliver(body, "m", kind)) for body in bodies] == [Processed, Rejected, Processed]
    assert (await store.read(resolved["partition"], "total")).body["charge"] == "9"


async def test_only_the_named_session_is_unblocked(hotel, kind):
    queue = f"{kind}-stays"
    for room in "01":
        await hotel.deliver(booking(room, fault="Refused"), "m", queue)
    first, _ = await listed(hotel, "sessions")
    await hotel.cli.json(*with_reason(first["next_step"]["otherwise"]["arguments"]))
    assert isinstance(await hotel.deliver(booking("0"), "next", queue), Processed)
    assert (await hotel.deliver(booking("1"), "next", queue)).reason is Reason.BLOCKED
    assert len((await hotel.cli.json("audit", "list", first["partition"]))["actions"]) == 1


@pytest.mark.parametrize("on_table", [False, True])
async def test_a_look_up_by_id_can_be_confined_to_a_partition_a_time_or_a_number(hotel, kind, on_table):
    for room in "12":
        await hotel.deliver(booking(room), "m", "bookings" if on_table else kind)
    queries = hotel.services.queries("rooms" if on_table else kind)
    first, second = await queries.by_id(["total"])

    for stored in (first, second):
        assert await queries.by_id(["total"], stored.partition) == [stored]
    assert await queries.by_id(["total"], "") == []
    assert await queries.by_id(["total"], limit=1) == [first]
    assert len(await queries.by_id(["total"], since=first.written_at - timedelta(minutes=1))) == 2
    assert await queries.by_id(["total"], since=first.written_at + timedelta(minutes=1)) == []
