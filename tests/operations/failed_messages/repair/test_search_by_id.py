"""A search by id covers every failed message, or says how many it covered."""

from unittest.mock import patch

import pytest

from shared.cli.terminal.invocation import ExitCode
from shared.operations.environment.app_code import AppCode
from shared.operations.errors import InvalidRequest
from shared.operations.failed_messages.model import Selection
from shared.operations.failed_messages.repair.selection import require_one_partition
from shared.operations.failed_messages.sources.parked import ParkedEvents
from shared.parking.reading import ParkedRows
from tests.support.hotel import booking
from tests.support.hotel_failures import reject
from tests.support.terminal import WHY


async def park(hotel, identity, message_id=None):
    """Park an event for `agency`, whose identity is a property that only the opened row shows."""
    return await hotel.park(booking(identity), message_id, "agency", properties={"Reference": identity})


async def listed(hotel, *words):
    return {each["name"] for each in (await hotel.cli.json(*words))["messages"]}


async def test_an_old_event_is_found_by_its_identity_beyond_the_limit_of_explain(hotel, monkeypatch):
    monkeypatch.setattr("shared.operations.failed_messages.sources.parked._SEARCHED_BODIES", 2)
    oldest, *_ = [await park(hotel, identity) for identity in "rst"]
    assert await listed(hotel, "parked", "list", "--message-id", "r") == {oldest}
    assert (await hotel.cli.json("parked", "show", "r"))["name"] == oldest
    [result] = (await hotel.cli.json("parked", "discard", "r", *WHY))["results"]
    assert result["name"] == oldest
    assert (await hotel.cli.json("parked", "show", "r"))["state"] == "Discarded"


async def test_a_waiting_event_is_shown_without_opening_the_settled_ones(hotel):
    *settled, waiting = [await hotel.park(booking("1"), id) for id in "abc"]
    await hotel.cli.json("parked", "discard", *settled, *WHY)
    with patch.object(ParkedRows, "opened", autospec=True, side_effect=ParkedRows.opened) as opened:
        assert (await hotel.cli.json("parked", "show", "c"))["name"] == waiting
    assert {call.args[1].message_id for call in opened.call_args_list} == {"c"}


async def test_a_match_by_message_id_does_not_hide_a_match_by_identity(hotel):
    by_identity, by_message_id = await park(hotel, "r"), await park(hotel, "other", message_id="r")
    assert await listed(hotel, "parked", "list", "--message-id", "r") == {by_identity, by_message_id}
    changed = await hotel.cli.json("parked", "discard", "--message-id", "r", *WHY)
    assert [each["name"] for each in changed["results"]] == [by_message_id]
    assert "`parked list --message-id ID`" in changed["notes"][0]
    assert [each.name for each in await ParkedEvents(hotel.services).find(Selection())] == [by_identity]


async def park_without_blob(hotel, id="large"):
    """Park an event that is too large for its row, and delete its blob as a lifecycle rule would."""
    name = await hotel.park(b" " * 70_000, id)
    container = hotel.services.storage.container
    async for blob in container.list_blob_names(response_format="xml"):
        await container.delete_blob(blob)
    return name


@pytest.mark.parametrize("action", ["discard", "resubmit"])
async def test_a_change_by_message_id_opens_no_other_event(hotel, action):
    name, *_ = [await hotel.park(booking("1"), id) for id in "abc"]
    await park_without_blob(hotel)
    with patch.object(ParkedRows, "opened", autospec=True, side_effect=ParkedRows.opened) as opened:
        changed = await hotel.cli.json("parked", action, "--message-id", "a", *WHY)
    assert [each["name"] for each in changed["results"]] == [name]
    assert [call.args[1].message_id for call in opened.call_args_list] == ["a"]


async def test_an_event_without_its_blob_is_named_and_does_not_stop_a_search(hotel):
    name, unreadable = await park(hotel, "r"), await park_without_blob(hotel)
    for id, expected in {"r": name, "large": unreadable}.items():
        found = await hotel.cli.json("parked", "list", "--message-id", id)
        assert [each["name"] for each in found["messages"]] == [expected]
        assert unreadable in found["notes"][0]
    assert (await hotel.cli.json("parked", "show", "r"))["name"] == name
    assert unreadable in (await hotel.cli("parked", "show", "unknown")).err
    assert f"{unreadable} cannot be opened" in (await hotel.cli("parked", "show", unreadable)).err
    for selection in (["r"], ["--message-id", "r"]):
        changed = await hotel.cli.json("parked", "discard", *selection, "--dry-run")
        assert [each["name"] for each in changed["results"]] == [name]
        assert unreadable in changed["notes"][0]


async def test_an_event_without_an_id_or_a_blob_does_not_fail_the_list(hotel):
    unreadable = await park_without_blob(hotel, id=None)
    listing = await hotel.cli("parked", "list")
    assert (listing.code, f"no longer exists: {unreadable}" in listing.out) == (0, True), listing


async def test_an_outage_during_a_search_is_an_error(hotel):
    await park(hotel, "r")
    with patch.object(ParkedRows, "opened", side_effect=TimeoutError):
        ran = await hotel.cli("parked", "discard", "--message-id", "r", *WHY)
    assert (ran.code, "No messages match" in ran.out) == (ExitCode.UNAVAILABLE, False)


async def test_a_name_can_be_combined_with_an_identity(hotel):
    name = await park(hotel, "r")
    refused = await hotel.cli.json("parked", "discard", name, "--message-id", "other", *WHY, code=2)
    assert refused["results"] == []
    changed = await hotel.cli.json("parked", "discard", name, "--message-id", "r", *WHY)
    assert [each["name"] for each in changed["results"]] == [name]


async def test_copies_with_one_message_id_are_changed_together(hotel):
    names = {await park(hotel, identity, message_id="m") for identity in "ab"}
    changed = await hotel.cli.json("parked", "discard", "--message-id", "m", *WHY)
    assert {each["name"] for each in changed["results"]} == names


@pytest.mark.parametrize("is_settled", [False, True])
async def test_explain_says_how_many_events_it_opened(hotel, monkeypatch, is_settled):
    monkeypatch.setattr("shared.operations.failed_messages.sources.parked._SEARCHED_BODIES", 2)
    oldest, *_ = [await park(hotel, identity) for identity in "abc"]
    if is_settled:
        await hotel.cli.json("parked", "discard", oldest, *WHY)
    notes = (await hotel.cli.json("explain", "c"))["notes"]
    assert any("Only 2 of 3 parked events" in note for note in notes)


async def test_explain_does_not_deny_a_dead_letter_beyond_its_limit(hotel, monkeypatch):
    await reject(hotel, booking("1", fault="Refused"), "m1")
    name = await reject(hotel, booking("2", fault="Refused"), "m2")
    assert "never received" in (await hotel.cli("explain", "m3")).out
    monkeypatch.setattr("shared.operations.search.resolver._MAX_DEAD_LETTERS", 1)
    monkeypatch.setattr("shared.operations.failed_messages.sources.dead_letters._PAGE", 1)
    ran = await hotel.cli("explain", "m2")
    assert "No record found.\n" in ran.out
    assert "`dead-letters list --message-id ID`" in " ".join((ran.out + ran.err).split())
    assert await listed(hotel, "dead-letters", "list", "--message-id", "m2") == {name}


async def test_a_command_that_changes_a_call_searches_beyond_the_limit_of_explain(hotel, monkeypatch):
    monkeypatch.setattr("shared.operations.search.resolver._MAX_DEAD_LETTERS", 1)
    monkeypatch.setattr("shared.operations.failed_messages.sources.dead_letters._PAGE", 1)
    await reject(hotel, booking("1", fault="Refused"), "m1")
    name = await reject(hotel, booking("2", fault="Unaccounted"), "m2")
    assert (await hotel.cli.json("effects", "close", name, *WHY))["message_id"] == "m2"


async def test_a_cause_selects_the_descriptions_that_contain_it(hotel):
    name = await hotel.park(booking("1"), "a", description="The room is closed.")
    await hotel.park(booking("1"), "b", description="The card was declined.")
    assert await listed(hotel, "parked", "list", "--cause", "closed") == {name}


async def test_an_id_in_two_partitions_is_ambiguous_unless_its_messages_are_named(hotel):
    names = [await hotel.park(booking(room), "m") for room in "12"]
    discard = ("parked", "discard", "--dry-run")

    assert "is ambiguous" in (await hotel.cli(*discard, "--message-id", "m")).err
    for selection in (["--all"], [*names, "--message-id", "m"]):
        assert (await hotel.cli.json(*discard, *selection))["counts"] == {"discarded": 2}


async def test_an_id_is_ambiguous_if_the_partitions_of_its_messages_cannot_be_read(hotel):
    for nights in (1, 2):
        await hotel.park(booking("1", nights=nights), "m")
    source = ParkedEvents(hotel.services)
    messages = await source.find(Selection())

    AppCode.begin()
    AppCode.current().given_up.add("portal")
    with pytest.raises(InvalidRequest, match="is ambiguous"):
        await require_one_partition(source, Selection(message_id="m"), messages)
