"""Tests which calls `effects list` shows, what it offers for them, and which consumer changes their record."""

import re

import pytest

from shared.app import IdempotentApp
from shared.idempotency import Reason, State
from shared.operations.audit.trail import Audit
from shared.operations.environment.services import Services
from shared.operations.environment.target import Target
from shared.operations.errors import Gaps
from shared.operations.pending import subject_of
from shared.operations.stuck_work import effects
from tests.support.console import console  # noqa: F401
from tests.support.hotel import CHARGE, Booking, book, booking
from tests.support.hotel_failures import leases_ended  # noqa: F401
from tests.support.terminal import WHY, Terminal, with_reason

from ..conftest import hotel_for

DONE = ("--done", '{"chargeId": "ch-9"}')


async def listed(hotel):
    return {item["message_id"]: item for item in (await hotel.cli.json("effects", "list", code=1))["items"]}


async def resolved_as_not_done(hotel, *ids):
    for id in ids:
        await hotel.deliver(booking("1", fault="Uncertain"), id)
    await hotel.cli.json("effects", "resolve", *ids, "charge", "--not-done", *WHY)


async def test_the_advice_for_a_call_in_doubt_offers_done_and_then_not_done(hotel):
    await hotel.deliver(booking("1", fault="Uncertain"), "m")

    [item] = await effects.find(hotel.services)

    assert [step.arguments[4] for step in item.next_step.choices] == ["--done", "--not-done"]


async def test_one_command_lifts_a_group_of_unaccounted_calls(hotel):
    for id in ("m1", "m2"):
        await hotel.deliver(booking("1", fault="Unaccounted"), id)
    [group] = (await hotel.cli.json("status", code=1))["groups"]

    await hotel.cli.json(*with_reason(group["next_step"]["arguments"]))

    assert effects.UNACCOUNTED not in [item.state for item in await effects.find(hotel.services)]


@pytest.mark.parametrize(("fault", "answers"), [("Uncertain", ["done", "not-done"]), ("Unaccounted", ["done"])])
@pytest.mark.usefixtures("leases_ended")
async def test_only_an_operators_result_can_be_corrected_to_not_done(hotel, console, fault, answers):  # noqa: F811
    await hotel.deliver(booking("1", fault=fault), "m")
    if fault == "Uncertain":
        await hotel.cli.json("effects", "resolve", "m", "charge", *DONE, *WHY)

    call = (await console.get("/effects")).partition('class="call"')[2].partition("</form>")[0]

    assert re.findall('<button name="answer" value="([^"]+)"', call) == answers


@pytest.mark.usefixtures("leases_ended")
async def test_a_call_that_was_made_again_is_no_longer_shown_as_not_done(hotel):
    await resolved_as_not_done(hotel, "waiting", "repeated")

    await hotel.deliver(booking("1", fault="Uncertain"), "repeated")

    items = await listed(hotel)
    assert [call["state"] for call in items["waiting"]["calls"]] == ["not-done"]
    assert [call["state"] for call in items["repeated"]["calls"]] == ["in-doubt"]
    assert "as not done" not in items["repeated"]["description"]


@pytest.mark.parametrize(
    ("parameters", "has_failed", "states"),
    [
        ({"effect": "charge", "done": True}, False, []),
        ({"effect": "charge", "done": True}, True, ["not-done"]),
        ({}, False, ["not-done"]),
    ],
    ids=["a later answer", "one that has failed", "an entry that names no call"],
)
@pytest.mark.usefixtures("leases_ended")
async def test_a_call_is_shown_as_not_done_until_another_answer_is_recorded(hotel, parameters, has_failed, states):
    await resolved_as_not_done(hotel, "m")
    [item] = await effects.find(hotel.services)
    subject = subject_of(hotel.services, item)

    async with Audit(hotel.services, "ann", "A test.").recording("correct", [subject], parameters) as outcomes:
        if has_failed:
            outcomes.failed.add(subject.name)

    assert [call["state"] for call in (await listed(hotel))["m"]["calls"]] == states


@pytest.mark.usefixtures("leases_ended")
async def test_without_a_storage_account_no_audit_trail_is_missed(hotel):
    await resolved_as_not_done(hotel, "m")
    items = await effects.find(hotel.services)
    settings = {name: value for name, value in hotel.cli.settings.items() if name != "AzureWebJobsStorage"}
    services = Services.of(hotel.services.runtime.declarations, Target("the test", settings))
    gaps = Gaps()

    described = await effects.with_undone_calls(services, items, gaps)
    await services.close()

    assert described == items
    assert gaps.errors == []


def app_whose_bookings(are):
    app = IdempotentApp(database="hotel")
    rooms = app.container("rooms", partition_key="/room")
    suites = app.container("suites", partition_key="/room")
    options = {"partition": "room", "effects": [CHARGE]}

    def keep(message: Booking) -> State: ...

    if are == "states":
        app.on_queue("bookings", container=rooms, partition="room", latest_state=True)(keep)
    else:
        container = suites if are == "for suites" else rooms
        app.on_queue("bookings", function_name="bookings", container=container, **options)(book)

    app.on_queue("walk-ins", function_name="walk_ins", container=rooms, **options)(book)
    app.on_queue("upgrades", function_name="upgrades", container=suites, **options)(book)
    return app


original, moved, with_states = map(app_whose_bookings, ["for rooms", "for suites", "states"])


@pytest.mark.parametrize("changed", ["moved", "with_states"])
async def test_a_call_can_be_closed_after_its_consumer_has_stopped_keeping_markers_there(azurite, tmp_path, changed):
    async with hotel_for(f"{__name__}:original", azurite, tmp_path) as hotel:
        await hotel.deliver(booking("1", fault="Unaccounted"), "m")
        [item] = await effects.find(hotel.services)

        await Terminal(tmp_path, hotel.cli.settings, f"{__name__}:{changed}").json("effects", "close", item.name, *WHY)

        assert await effects.find(hotel.services) == []
        assert (await hotel.deliver(booking("1", fault="Unaccounted"), "m")).reason == Reason.REFUSED
