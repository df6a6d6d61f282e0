"""Everything that a release stored is still read, and a copy of an old message is still a duplicate."""

import asyncio
import shutil
import sys
from dataclasses import replace
from datetime import UTC, datetime, timedelta

import pytest

import shared.idempotency as lib
from shared.operations.audit import find_actions
from shared.operations.services import Services
from shared.operations.target import Target
from shared.parking.reading import ParkedRows
from shared.parking.storage_account import KeyedAccount, connect
from shared.parking.table import TableParkingLot
from tests.compat.program import PARKED, SAMPLE, URLS, deliver, messages, reinterpreted, word
from tests.compat.record import ROOT, run

pytestmark = pytest.mark.asyncio(loop_scope="module")
DUPLICATE = {("Duplicate", "recorded")}


@pytest.fixture(params=["first", "second"])
def either(request):
    return request.getfixturevalue(request.param)


@pytest.mark.parametrize("kind", ["inbox", "entity"])
@pytest.mark.parametrize("id", messages() | reinterpreted())
async def test_a_copy_is_a_duplicate(either, kind, id):
    for attempt in (1, 2):
        assert await either.program.through_queue(kind, id, *(messages() | reinterpreted())[id], attempt) == DUPLICATE


async def test_other_content_under_an_old_id_is_a_mismatch(either):
    for id, message in messages(2).items():
        assert await either.program.through_queue("inbox", id, *message) == {("FingerprintMismatch", None)}, id


async def test_other_content_is_never_a_duplicate_of_a_reinterpreted_message(either):
    for id, (body, *rest) in reinterpreted(2).items():

        def refuse(_):
            raise lib.Malformed("Stops a new message before it writes a marker.")

        assert not DUPLICATE & await either.program.through_queue("inbox", id, body, *rest, parse=refuse), id


async def test_markers_match_after_a_fingerprint_is_declared(either):
    copy = either.program.through_queue("inbox", "json", *messages()["json"], fingerprint=lib.Ignore("a"))
    assert await copy == DUPLICATE


@pytest.mark.parametrize("name", SAMPLE)
async def test_the_sample_recognises_its_messages(either, name):
    assert word(await either.program.sample(name)) == "Duplicate"


async def test_parked_rows_open_whole_and_are_not_parked_twice(either):
    clients = connect(KeyedAccount(either.settings["AzureWebJobsStorage"]))
    rows, lot = ParkedRows(clients), TableParkingLot(lambda: clients)
    opened = {kept.message_id: await rows.opened(kept) async for kept in rows.all()}
    assert opened == {id: replace(event.delivery, attempt=2) for id, event in PARKED.items()}
    assert not any([await lot.park(event) for event in PARKED.values()])
    await clients.close()


async def test_a_message_resubmitted_by_the_released_tool_is_a_duplicate(second):
    sent = second.sent["resubmitted"]
    message = sent["messageId"], messages()["json"][0], sent["properties"], None
    assert await second.program.through_queue("inbox", *message) == DUPLICATE
    assert await second.program.through_queue("entity", *message) == set()  # it was addressed to the other consumer


async def test_a_retried_request_gets_the_recorded_response(second):
    for number, url in enumerate(URLS):
        assert await second.program.post(url, f"key-{number}") == (200, "recorded")


async def test_claims_keep_their_effect_key_and_their_outcome(second):
    performed = []

    async def perform(key):
        performed.append(key)

    async def look_up(key):
        return lib.Done("paid") if key in second.sent["effectKeys"] else None

    class AfterTheLease(lib.SystemClock):
        def now(self):
            return super().now() + timedelta(days=3650)  # whatever the clock of the recording machine said

    consumer = replace(second.program.paying(perform, look_up), clock=AfterTheLease())
    opened, done, refused = [await deliver(consumer, id) for id in ("open", "done", "refused")]
    assert (opened, word(done), done.result, word(refused)) == (lib.Processed("paid"), "Duplicate", "paid", "Refused")
    assert not performed


async def test_unsent_outbox_documents_are_found_whole(second):
    found = await second.program.store.unsent(datetime.fromtimestamp(0, UTC), datetime(2100, 1, 1, tzinfo=UTC))
    sent = [lib.Unsent.read(each.body, partition=at, etag=each.etag).message for at, each in found if at == "outbox"]
    assert {each.subject: (each.body, each.properties.get("p")) for each in sent} == {
        "S": (b"\xffhello", 1),
        "T": (b'{"n": 1.50}', None),
    }
    assert word(await deliver(second.program.publishing(), "old")) == "Duplicate"


@pytest.mark.parametrize("kind", ["versioned", "latest"])
async def test_stored_versions_still_count(second, kind):
    outcomes = [await deliver(getattr(second.program, kind)(version), f"v{version}") for version in (1, 2, 3)]
    assert list(map(word, outcomes)) == ["Stale", "Stale", "Processed"]


async def test_a_blocked_session_stays_blocked_until_its_message_is_resubmitted(second):
    outcomes = [await deliver(second.program.ordered(), id) for id in ("new", "old", "new")]
    assert list(map(word, outcomes)) == ["Blocked", "Processed", "Processed"]


async def test_audit_rows_are_read(second):
    (row,) = await find_actions(Services(second.program.app, Target("old", second.settings)))
    assert (row.who, row.action, row.message_id, row.why) == (
        "operator",
        "Resubmitted",
        "1/placed",
        "the producer was fixed",
    )


async def test_a_replay_continues_from_its_journal(second, tmp_path):
    for name in ("orders.jsonl", "replay.journal"):
        await asyncio.to_thread(shutil.copy, second.folder / name, tmp_path)
    command = "-m", "ops.replay", "place_order", "orders.jsonl", "--journal", "replay.journal"
    report = await run(sys.executable, *command, cwd=tmp_path, PYTHONPATH=str(ROOT), **second.settings)
    assert b'"processed": 1' in report
