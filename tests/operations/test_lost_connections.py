"""A bulk action whose connection is cut says so in plain words, and its second try names what the first finished.

The connections are real ones, of the real SDKs.
"""

# Tests take the imported fixtures as arguments.
# ruff: noqa: F811

import asyncio
import json
import re
from contextlib import aclosing, asynccontextmanager
from dataclasses import replace
from unittest.mock import patch

import pytest
from azure.servicebus import ServiceBusMessage
from azure.servicebus.aio import ServiceBusReceiver, ServiceBusSender

from shared.app import Service
from shared.operations.audit.trail import DISCARDED
from shared.operations.environment.services import Services
from shared.operations.failed_messages.model import Selection
from shared.operations.failed_messages.sources import dead_letters
from shared.operations.failed_messages.sources.dead_letters import DeadLetters
from shared.operations.stuck_work import effects
from tests.support.console import console, console_for, value_of  # noqa: F401
from tests.support.cut_connections import over_network
from tests.support.hotel import booking
from tests.support.hotel_jobs import ALL_WASHING, crash_and_copy
from tests.support.hotel_sessions import block, fix, working
from tests.support.replay_entries import dated
from tests.support.terminal import WHY
from tests.support.waiting import eventually

from . import registry_app
from .conftest import hotel_for
from .failed_messages.once.test_poison_queues import shop  # noqa: F401
from .failed_messages.sources.test_reopened_events import post
from .stuck_work.gym import opened_gym
from .stuck_work.test_outbox_backlog import park, queued

LOST = "is unavailable: the connection was lost"
INTERNALS = re.compile(r"NoneType|Errno|Handler failed|amqp:|\wError\b|RawResponse")
COMMIT = b'"operationType":"Replace"'
FINISHED = "finished earlier"


def assert_plain(text):
    assert LOST in text
    assert not INTERNALS.search(text), text


def drop_broker_at(hotel, patches, owner, method, number):
    """Cut the broker's connections before the call with this number. A command runs in another thread."""
    original, loop, calls = getattr(owner, method), asyncio.get_running_loop(), []

    async def drop():
        hotel.bus.drop_connections()

    async def dropping(*arguments, **options):
        calls.append(method)
        if len(calls) >= number:
            await asyncio.wrap_future(asyncio.run_coroutine_threadsafe(drop(), loop))
            patches.setattr(owner, method, original)
        return await original(*arguments, **options)

    patches.setattr(owner, method, dropping)


@asynccontextmanager
async def cuttable(hotel, setting):
    """Lead the commands' connections to one service through a network that can be cut."""
    async with over_network(hotel.cli.settings[setting]) as (network, connection):
        hotel.cli.settings[setting] = connection
        yield network


@asynccontextmanager
async def console_with_settings_of_cli(hotel):
    services = Services.of(hotel.services.app, replace(hotel.services.target, settings=hotel.cli.settings))
    try:
        async with console_for(services) as opened:
            yield opened
    finally:
        await services.close()


async def result_of(console, preview, accept=()):
    """Confirm an action that shows its progress, and return its last page, whatever its status."""
    address, plan = f"{console.auth.root}/do", value_of("plan", preview)
    form = {"token": console.auth.form_token, "plan": plan, "why": "Checked.", "accept": accept}
    await console.client.post(address, data=form, headers={"Origin": str(console.client.make_url("/").origin())})

    async def last_page():
        response = await console.client.get(address, params={"plan": plan})
        return "Refresh" not in response.headers and await response.text()

    return await eventually(last_page, seconds=120)


@pytest.fixture
async def letters(hotel, monkeypatch):
    """150 dead letters, which are changed 70 at a time."""
    monkeypatch.setattr(dead_letters, "_PAGE", 70)
    await hotel.dead_letter(*(ServiceBusMessage(booking(str(n)), message_id=f"m{n}") for n in range(150)))
    return [f"bookings:{number}" for number in range(1, 151)]


async def removed(hotel, names):
    hotel.bus.advance(61)  # The locks of the first try expire.
    listed = {message.name for message in await DeadLetters(hotel.services).find(Selection(consumer="bookings"))}
    return [name for name in names if name not in listed]


async def calls_in_doubt(hotel, fault="Uncertain"):
    for room in "1234":
        await hotel.deliver(booking(room, fault=fault), f"m{room}")
    return [item.full_name for item in await effects.find(hotel.services)]


async def test_a_second_discard_of_named_letters_reports_each_that_the_first_finished(hotel, letters, monkeypatch):
    drop_broker_at(hotel, monkeypatch, ServiceBusReceiver, "complete_message", 75)
    assert_plain((await hotel.cli.json("dead-letters", "discard", *letters, *WHY, code=3))["error"])
    finished = await removed(hotel, letters)
    assert 70 <= len(finished) < 150

    second = await hotel.cli.json("dead-letters", "discard", *letters, *WHY)

    assert {result["name"] for result in second["results"] if result["outcome"] == FINISHED} == {*finished}
    assert second["counts"] == {FINISHED: len(finished), "discarded": 150 - len(finished)}


async def test_a_second_resubmission_of_all_names_those_that_the_first_finished(hotel, letters, monkeypatch):
    drop_broker_at(hotel, monkeypatch, ServiceBusSender, "send_messages", 2)
    assert_plain((await hotel.cli.json("dead-letters", "resubmit", "--all", *WHY, code=3))["error"])
    finished = await removed(hotel, letters)

    second = await hotel.cli.json("dead-letters", "resubmit", "--all", *WHY)

    assert f"has finished {len(finished)}: bookings:1, bookings:2, " in second["notes"][0]
    assert hotel.counts() == (150, 0)


async def test_the_consoles_second_try_calls_no_finished_letter_unavailable(hotel, letters, console, monkeypatch):
    preview = await console.post("/dead-letters/resubmit", listed="yes")
    drop_broker_at(hotel, monkeypatch, ServiceBusReceiver, "complete_message", 75)
    stopped = await console.confirm(preview, 503)
    assert_plain(stopped)
    finished = await removed(hotel, letters)

    page = await console.confirm(stopped)

    assert (f"{len(finished)} {FINISHED}" in page, "unavailable" in page) == (True, False)
    assert hotel.counts() == (150, 0)


async def test_only_the_same_change_counts_as_finished(hotel):
    await hotel.dead_letter(*(ServiceBusMessage(booking(id), message_id=id) for id in "abc"))
    await hotel.cli.json("dead-letters", "discard", "bookings:1", *WHY)
    await hotel.cli.json("dead-letters", "resubmit", "bookings:2", *WHY)

    names = ("bookings:1", "bookings:2", "bookings:9")
    unedited = await hotel.cli.json("dead-letters", "resubmit", *names, *WHY, code=2)
    edited = await hotel.cli.json("dead-letters", "resubmit", "bookings:2", "--subject", "other", *WHY, code=2)
    for_another_reason = await hotel.cli.json("dead-letters", "discard", "--all", "--why", "Another reason.")

    assert (unedited["counts"], "Not found: bookings:1, bookings:9." in unedited["error"]) == ({FINISHED: 1}, True)
    assert (edited["counts"], for_another_reason["notes"]) == ({}, [])


async def test_an_event_that_is_parked_again_is_not_finished(hotel):
    await post(hotel)
    [result] = (await hotel.cli.json("parked", "discard", "--all", *WHY))["results"]
    await post(hotel)

    report = await hotel.cli.json("parked", "discard", result["name"], "--reason", "Malformed", *WHY, code=2)

    assert report["counts"] == {}


async def test_a_second_resubmission_of_parked_events_applies_each_once(hotel):
    names = [await hotel.park(booking("1"), id) for id in "abc"]
    async with cuttable(hotel, "CosmosConnection") as network:
        network.cut_at(b'"operationType":"Create"', 2, part_of_response=0)
        first = await hotel.cli.json("parked", "resubmit", *names, *WHY, code=3)
        network.restore()

        second = await hotel.cli.json("parked", "resubmit", *names, *WHY)

    assert_plain(first["error"])
    assert (second["counts"], await hotel.nights("1")) == ({"already processed": 2, "resubmitted": 1}, 3)


async def test_a_second_discard_of_poison_messages_reports_the_one_whose_response_was_lost(shop):
    [name] = shop.poison("a")
    async with cuttable(shop, "Queues") as network:
        network.cut_at(b"DELETE ", 1, part_of_response=0)
        assert_plain((await shop.cli.json("dead-letters", "discard", name, *WHY, code=3))["error"])
        network.restore()

        second = await shop.cli.json("dead-letters", "discard", name, *WHY)

    assert (second["counts"], shop.length()) == ({FINISHED: 1}, 0)


@pytest.mark.parametrize("part_of_response", [0.3, 0.98], ids=["in the headers", "at the end"])
async def test_a_cut_connection_to_storage_leaves_parked_events_for_a_second_try(hotel, part_of_response):
    names = [await hotel.park(booking(id), id) for id in "abc"]
    await hotel.cli.json("parked", "discard", names[0], *WHY)
    async with cuttable(hotel, "AzureWebJobsStorage") as network:
        network.cut_at(b"PATCH ", 1, part_of_response=part_of_response)
        assert_plain((await hotel.cli.json("parked", "discard", names[1], *WHY, code=3))["error"])
        network.restore()

        second = await hotel.cli.json("parked", "discard", names[0], names[2], *WHY)

    assert second["counts"] == {FINISHED: 1, "discarded": 1}


@pytest.mark.parametrize("by_name", [False, True], ids=["--all", "names"])
async def test_a_second_send_names_the_outbox_messages_that_the_first_queued(hotel, by_name):
    names = await park(hotel, 6)
    command = ("outbox", "send", *(names if by_name else ["--all"]), *WHY)
    async with cuttable(hotel, "CosmosConnection") as network:
        network.cut_at(COMMIT, 3, part_of_response=0.98)
        assert_plain((await hotel.cli.json(*command, code=3))["error"])
        finished = await queued(hotel)
        network.restore()

        second = await hotel.cli.json(*command)

    assert (bool(finished), second["count"], await queued(hotel)) == (True, 6 - len(finished), names)
    assert ", ".join(finished) in (", ".join(second["finished_earlier"]) if by_name else second["notes"][0])


async def test_the_consoles_second_send_counts_the_message_whose_response_was_lost(hotel):
    names = await park(hotel, 6)
    async with cuttable(hotel, "CosmosConnection") as network, console_with_settings_of_cli(hotel) as console:
        preview = await console.post("/outbox/send", listed="yes")
        network.cut_at(COMMIT, 3, part_of_response=0)
        stopped = await result_of(console, preview)
        assert_plain(stopped)
        assert await queued(hotel) == names[:3]
        network.restore()

        page = await result_of(console, stopped)

    assert (f"3 {FINISHED}" in page, "3 queued for sending" in page, "someone else" in page) == (True, True, False)


async def test_a_second_resolution_changes_the_calls_that_are_left(hotel):
    names = await calls_in_doubt(hotel)
    command = ("effects", "resolve", *names, "charge", "--not-done", *WHY)
    async with cuttable(hotel, "CosmosConnection") as network:
        network.cut_at(COMMIT, 2, part_of_response=0)
        assert_plain((await hotel.cli.json(*command, code=3))["error"])
        network.restore()

        other_answer = await hotel.cli.json("effects", "resolve", *names, "charge", "--done", "null", *WHY, code=2)
        second = await hotel.cli.json(*command)

    assert "finished_earlier" not in other_answer
    assert (second["finished_earlier"], [item["name"] for item in second["items"]]) == (names[:2], names[2:])


async def test_the_consoles_second_try_lifts_the_refusals_that_are_left(hotel):
    names = await calls_in_doubt(hotel, "Unaccounted")
    async with cuttable(hotel, "CosmosConnection") as network, console_with_settings_of_cli(hotel) as console:
        preview = await console.post("/effects/lift", name=names)
        network.cut_at(COMMIT, 2, part_of_response=0.3)
        stopped = await console.confirm(preview, 503)
        assert_plain(stopped)
        network.restore()

        page = await console.confirm(stopped)

    assert (f"2 {FINISHED}" in page, "2 allowed to run again" in page) == (True, True)


async def test_a_second_release_names_the_key_that_the_first_freed(azurite, tmp_path):
    command = ("effects", "release", *ALL_WASHING.split(), *WHY)
    async with hotel_for(f"{registry_app.__name__}:app", azurite, tmp_path) as hotel:
        for id in ("sheets", "towels"):
            await crash_and_copy(hotel, registry_app.app, registry_app.wash, id)
        stopped = {item.name for item in await effects.find(hotel.services)}
        async with cuttable(hotel, "CosmosConnection") as network:
            network.cut_at(b'"operationType":"Delete","id":"marker-', 1, part_of_response=0)
            assert_plain((await hotel.cli.json(*command, code=3))["error"])
            network.restore()
            [freed] = stopped - {item.name for item in await effects.find(hotel.services)}

            second = await hotel.cli.json(*command)

    assert f"has finished 1: {freed}." in second["notes"][0]
    assert {freed, second["name"]} == stopped


async def test_a_second_replay_counts_what_the_first_applied_as_duplicates(hotel, tmp_path):
    entries = [dated({"messageId": f"m{room}", "body": {"room": room}}) for room in "123"]
    (file := tmp_path / "bookings.jsonl").write_text("\n".join(map(json.dumps, entries)))
    async with cuttable(hotel, "CosmosConnection") as network:
        network.cut_at(b'"operationType":"Create"', 2, part_of_response=0)
        first = await hotel.cli.json("replay", "bookings", file, *WHY, code=3)
        network.restore()
        applied = sum([await hotel.nights(room) for room in "123"])

        second = await hotel.cli.json("replay", "bookings", file, *WHY)

    assert_plain(first["error"])
    assert (applied > 0, second["duplicates"], second["processed"]) == (True, applied, 3 - applied)


@asynccontextmanager
async def repair_cut_before_removal(hotel, network):
    """Block a session and let the app run. The network goes down when a repair begins to remove the dead letters."""
    await block(hotel, 3, "stays")
    await fix(hotel)
    loop, receive = asyncio.get_running_loop(), ServiceBusReceiver.receive_messages

    async def cutting(receiver, *arguments, **options):
        if receiver.session is None:
            loop.call_soon_threadsafe(network.cut)
        return await receive(receiver, *arguments, **options)

    with patch.object(ServiceBusReceiver, "receive_messages", cutting):
        async with working(hotel, "stays"):
            yield
    network.restore()


async def test_the_consoles_second_repair_says_that_the_session_is_already_open(hotel):
    async with cuttable(hotel, "ServiceBusConnection") as network, console_with_settings_of_cli(hotel) as console:
        async with repair_cut_before_removal(hotel, network):
            stopped = await result_of(console, await console.post("/sessions/repair", name="stays:1"))

        page = await result_of(console, stopped)

    assert_plain(stopped)
    assert ("1 already open" in page, hotel.counts("stays")) == (True, (0, 0))


async def test_a_second_repair_removes_the_letters_of_a_session_that_the_first_opened(hotel):
    async with cuttable(hotel, "ServiceBusConnection") as network:
        async with repair_cut_before_removal(hotel, network):
            first = await hotel.cli.json("sessions", "repair", "stays:1", *WHY, code=3)

        second = await hotel.cli("sessions", "repair", "stays:1", *WHY)

    assert_plain(first["error"])
    assert "may still be listed" in first["notes"][-1]
    assert ("stays:1: The session is already open." in second.out, hotel.counts("stays")) == (True, (0, 0))


async def test_a_second_skip_names_the_step_whose_response_was_lost(azurite, tmp_path):
    async with opened_gym(azurite, tmp_path, ann="refused") as gym, cuttable(gym, "CosmosConnection") as network:
        [time] = await gym.days(1)
        command = ("timers", "skip", "billing", "--partition", "ann", "--time", time, *WHY)
        network.cut_at(COMMIT, 1, part_of_response=0)
        assert_plain((await gym.cli.json(*command, code=3))["error"])
        network.restore()

        second = await gym.cli.json(*command, code=2)

    assert f"An earlier try has already changed: billing/{time}/ann." in second["error"]


async def test_the_consoles_second_skip_names_the_step_whose_response_was_lost(azurite, tmp_path):
    async with (
        opened_gym(azurite, tmp_path, ann="refused") as gym,
        cuttable(gym, "CosmosConnection") as network,
        console_with_settings_of_cli(gym) as console,
    ):
        [time] = await gym.days(1)
        preview = await console.post("/timers/skip", name="billing", partition="ann", time=time)
        network.cut_at(COMMIT, 1, part_of_response=0)
        stopped = await console.confirm(preview, 503)
        network.restore()

        page = await console.confirm(stopped, 409)

    assert_plain(stopped)
    assert f"An earlier try has already changed: billing/{time}/ann." in page


async def test_a_bug_that_the_sdk_wraps_is_no_outage(hotel):
    """The SDK reports any exception of a request as a `ServiceBusError`."""
    message = ServiceBusMessage(b"{}")
    message.raw_amqp_message.annotations = {"unencodable": object()}

    async with hotel.services.service_bus().get_queue_sender("bookings") as sender:
        with pytest.raises(TypeError):
            async with hotel.services.calling(Service.SERVICE_BUS):
                await sender.send_messages(message)


async def test_settling_a_message_that_was_only_peeked_is_no_outage(hotel):
    await hotel.dead_letter(ServiceBusMessage(booking("1"), message_id="m"))
    source = DeadLetters(hotel.services)
    messages = await source.find(Selection())

    async with aclosing(DeadLetters(hotel.services).open(messages, lock=False)) as batches:
        [peeked] = await anext(batches)
        with pytest.raises(ValueError, match="peeked"):
            await peeked.remove(DISCARDED)
