"""Tests that data stored by earlier releases is still readable, and that their markers still stop duplicates."""

import asyncio
import shutil
import sys
from contextlib import aclosing
from dataclasses import replace
from datetime import timedelta

import pytest

import shared.idempotency as lib
from shared.app import Runtime
from shared.operations.audit import find_actions, find_original
from shared.operations.services import Services
from shared.operations.target import Target
from shared.parking.reading import ParkedRows
from shared.parking.storage_account import KeyedAccount, connect
from shared.parking.table import TableParkingLot
from shared.relay.blocks import in_turn
from tests.compat import decorated
from tests.compat.program import (
    LARGE_VERSION,
    ORIGINAL,
    PARKED,
    REPLAY,
    REQUEST_PARTS,
    SAMPLE,
    URLS,
    deliver,
    messages,
    reinterpreted,
    word,
)
from tests.compat.record import run
from tests.compat.recorded import ROOT

pytestmark = pytest.mark.asyncio(loop_scope="module")
DUPLICATE = {("Duplicate", "recorded")}


class AfterTheLease(lib.SystemClock):
    def now(self):
        return super().now() + timedelta(days=3650)  # by then, every lock in the recorded data has expired


@pytest.fixture(params=["first", "second", "third"])
def either(request):
    return request.getfixturevalue(request.param)


@pytest.fixture(params=["second", "third"])
def later(request):
    """Run the test with the stored data of each earlier release except the first.

    The first release did not support external calls (`Effect`), the outbox, sessions, HTTP or operator commands.
    """
    return request.getfixturevalue(request.param)


@pytest.mark.parametrize("kind", ["inbox", "entity"])
@pytest.mark.parametrize("id", messages() | reinterpreted())
async def test_a_message_processed_by_a_release_is_a_duplicate_when_redelivered(either, kind, id):
    rejection = either.sent.get("rejected", {}).get(id)
    for attempt in (1, 2):
        outcomes = await either.program.through_queue(kind, id, *(messages() | reinterpreted())[id], attempt)
        assert outcomes == ({(rejection, None)} if rejection else DUPLICATE)


async def test_a_different_body_with_a_recorded_message_id_is_a_fingerprint_mismatch(either):
    for id, message in messages(2).items():
        assert await either.program.through_queue("inbox", id, *message) == {("FingerprintMismatch", None)}, id


async def test_a_different_body_is_not_a_duplicate_even_if_releases_identify_the_message_differently(either):
    for id, (body, *rest) in reinterpreted(2).items():

        def refuse(_):
            raise lib.Malformed("Stops a new message before it writes a marker.")

        assert not DUPLICATE & await either.program.through_queue("inbox", id, body, *rest, parse=refuse), id


async def test_markers_match_after_a_fingerprint_is_declared(either):
    copy = either.program.through_queue("inbox", "json", *messages()["json"], fingerprint=lib.Ignore("a"))
    assert await copy == DUPLICATE


@pytest.mark.parametrize("name", SAMPLE)
async def test_the_sample_detects_duplicates_of_messages_processed_by_a_release(either, name):
    assert word(await either.program.sample(name)) == "Duplicate"


async def test_parked_events_are_read_in_full_and_are_not_parked_twice(either):
    clients = connect(KeyedAccount(either.settings["AzureWebJobsStorage"]))
    rows, lot = ParkedRows(clients), TableParkingLot(lambda: clients)
    opened = {kept.message_id: await rows.opened(kept) async for kept in rows.all() if kept.consumer != "webhook"}
    assert opened == {id: replace(event.delivery, attempt=2) for id, event in PARKED.items()}
    assert not any([await lot.park(event) for event in PARKED.values()])
    await clients.close()


async def test_a_message_resubmitted_by_the_released_tool_is_a_duplicate(later):
    sent = later.sent["resubmitted"]
    message = sent["messageId"], messages()["json"][0], sent["properties"], None
    assert await later.program.through_queue("inbox", *message) == DUPLICATE
    # The message names the "inbox" consumer, but a queue's consumer checks every message against its own markers.
    assert await later.program.through_queue("entity", *message) == DUPLICATE


async def test_a_retried_request_gets_the_recorded_response(later):
    for number, url in enumerate(URLS):
        assert await later.program.post(url, f"key-{number}") == (200, "recorded")


async def test_claims_keep_their_effect_key_and_their_outcome(later):
    performed = []

    async def perform(key):
        performed.append(key)

    async def look_up(key):
        return lib.Done("paid") if key in later.sent["effectKeys"] else None

    consumer = replace(later.program.paying(perform, look_up), clock=AfterTheLease())
    opened, done, refused = [await deliver(consumer, id) for id in ("open", "done", "refused")]
    assert (opened, word(done), done.result, word(refused)) == (lib.Processed("paid"), "Duplicate", "paid", "Refused")
    assert not performed


async def test_unsent_outbox_messages_keep_their_body_and_properties(later):
    sent = [each.message for each in await later.program.unsent("outbox")]
    assert {each.subject: (each.body, each.properties.get("p")) for each in sent} == {
        "S": (b"\xffhello", 1),
        "T": (b'{"n": 1.50}', None),
    }
    assert word(await deliver(later.program.publishing(), "old")) == "Duplicate"


@pytest.mark.parametrize("kind", ["versioned", "latest"])
async def test_messages_not_newer_than_the_stored_version_are_stale(later, kind):
    outcomes = [await deliver(getattr(later.program, kind)(version), f"v{version}") for version in (1, 2, 3)]
    assert list(map(word, outcomes)) == ["Stale", "Stale", "Processed"]


async def test_a_blocked_session_stays_blocked_until_its_message_is_resubmitted(later):
    outcomes = [await deliver(later.program.ordered(), id) for id in ("new", "old", "new")]
    assert list(map(word, outcomes)) == ["Blocked", "Processed", "Processed"]


async def test_audit_rows_are_read(later):
    (row,) = await find_actions(Services(later.program.app, Target("old", later.settings)))
    assert (row.who, row.action, row.message_id, row.why) == (
        "operator",
        "Resubmitted",
        "1/placed",
        "the producer was fixed",
    )


async def test_a_replay_continues_from_its_journal(later, tmp_path):
    for name in ("orders.jsonl", "replay.journal"):
        await asyncio.to_thread(shutil.copy, later.folder / name, tmp_path)
    report = await run(sys.executable, "-c", REPLAY, cwd=tmp_path, PYTHONPATH=str(ROOT), **later.settings)
    assert b'"processed": 1' in report


@pytest.mark.parametrize("name", decorated.SOURCES)
async def test_consumers_with_default_names_find_markers_under_numeric_and_hierarchical_keys_and_in_tables(third, name):
    async with aclosing(Runtime(decorated.app, third.settings)) as runtime:
        await runtime.purge()
        copy = await decorated.send(runtime, name, "old")
        assert (word(copy), copy.result) == ("Duplicate", 1)
        changed = await decorated.send(runtime, name, "old", sentAt="later")
        assert word(changed) == ("Duplicate" if name == "people/profiles" else "FingerprintMismatch")
        assert await decorated.send(runtime, name, "new") == lib.Processed(2)


async def test_a_tombstone_keeps_a_deleted_entity_from_being_created_again(third):
    copy = await deliver(third.program.creating(), "old")
    assert (word(copy), copy.result) == ("Duplicate", "recorded")
    assert await lib.UnitOfWork(third.program.store, "create").get("entity") is None


async def test_a_claim_keeps_its_keyed_and_refused_steps(third):
    consumer = replace(third.program.paying_each({}), clock=AfterTheLease())
    (claim,) = [each async for each in lib.open_claims(consumer) if each.marker.message_id == "keyed"]
    assert [(step.item, step.state, step.result) for step in claim.steps] == [
        ("a", "done", "paid"),
        ("b", "refused", None),
    ]
    assert word(await deliver(consumer, "keyed")) == "Unaccounted"


@pytest.mark.parametrize(("kind", "name"), [("versioned", "large-version"), ("latest", "large-latest")])
async def test_large_versions_keep_every_digit(third, kind, name):
    consumers = [getattr(third.program, kind)(LARGE_VERSION + step, name) for step in (0, 1)]
    assert [word(await deliver(each, f"v{n}")) for n, each in enumerate(consumers)] == ["Stale", "Processed"]


async def test_a_session_stays_blocked_by_a_message_without_an_id(third):
    session = third.program.ordered(name="line-without-id")
    assert word(await deliver(session, "next")) == "Blocked"
    assert word(await deliver(session, "fixed", properties={"replacesMessageId": ""})) == "Processed"


async def test_an_outbox_message_keeps_its_options_and_still_blocks_later_messages_with_its_key(third):
    (entry,) = await third.program.unsent("outbox-options")
    message = entry.message
    assert (message.message_id, message.reply_to, message.time_to_live) == ("own-id", "replies", timedelta(hours=1))
    await deliver(third.program.publishing_with_options(), "new")
    behind = [each for each in await third.program.unsent("outbox-options") if each.id != entry.id]
    assert len(behind) == 1
    assert await in_turn(third.program.store, behind, lift=False) == []


async def test_a_parked_request_keeps_its_headers_and_query(third):
    rows = third.program.app.desk.parked()
    (opened,) = [await rows.opened(kept) async for kept in rows.all() if kept.consumer == "webhook"]
    assert opened == replace(PARKED["small"].delivery, attempt=2, **REQUEST_PARTS)


async def test_an_audit_row_keeps_its_outcome_and_the_original_message(third):
    action, original = await find_original(Services(third.program.app, Target("old", third.settings)), "x:1")
    assert (action.outcome, action.parameters, original) == ("succeeded", {"newId": False}, ORIGINAL)
