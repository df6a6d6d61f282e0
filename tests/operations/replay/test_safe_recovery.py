"""With default options, a replay doubles no message, lets no session skip a step, and survives an interruption."""

import asyncio
import json
import shlex
from datetime import UTC, datetime, timedelta

import pytest

from shared.idempotency import Delete, Delivery, TransientFailure
from shared.operations.audit.trail import find_actions
from shared.operations.failed_messages.identification import marker_id_of
from shared.operations.replay import replay
from shared.stores.cosmos import CosmosStore
from tests.operations.test_interruptions import fail
from tests.support.hotel import booking
from tests.support.replay_entries import dated
from tests.support.terminal import WHY


def undated(id, nights=1, room="7"):
    return {"messageId": id, "body": {"room": room, "nights": nights}}


@pytest.fixture
def archive(tmp_path, monkeypatch):
    monkeypatch.setattr(replay, "_BATCH", 2)

    def write(*entries, name="a.jsonl"):
        (folder := tmp_path / "archive").mkdir(exist_ok=True)
        (folder / name).write_text("\n".join(each if isinstance(each, str) else json.dumps(each) for each in entries))
        return folder

    return write


async def outcomes(hotel):
    return [entry.outcome.partition(":")[0] for entry in await find_actions(hotel.services)]


@pytest.mark.parametrize("options", [(), ("--dry-run",)])
async def test_an_entry_without_a_time_is_not_applied_again_after_its_marker_has_gone(hotel, archive, options):
    await hotel.cli.json("replay", "bookings", archive(dated(undated("expired", 3))))
    expired = Delivery(source="bookings", message_id="expired", body=booking("7"))
    marker = await hotel.rooms.read("7", marker_id_of(hotel.services.consumers["bookings"].consumer, expired))
    await hotel.rooms.commit("7", [Delete(marker.id, marker.etag)])
    await hotel.cli.json("replay", "bookings", archive(dated(undated("kept", 10))))

    folder = archive(undated("expired", 3), undated("kept", 10))
    report = await hotel.cli.json("replay", "bookings", folder, *options, code=1)

    assert (report["too_old"], report["duplicates"], await hotel.nights("7")) == (1, 1, 13)


async def test_the_printed_option_applies_an_entry_without_a_time_and_is_audited(hotel, archive):
    command = "replay", "bookings", archive(undated("lost", 4)), *WHY
    [failure] = (await hotel.cli.json(*command, code=1))["failures"]

    await hotel.cli.json(*command, *shlex.split(failure["cause"].split("`")[-2]))

    refused, accepted = await find_actions(hotel.services)
    assert (refused.outcome, accepted.parameters["accepted_risks"]) == ("failed", ["duplicate"])
    assert await hotel.nights("7") == 4


GAPS = {
    "unreadable": dated(undated("second", 10)) | {"label": "x"},
    "no time": undated("second", 10),
    "no partition": dated({"messageId": "second", "sessionId": "7", "body": {"nights": 10}}),
}


@pytest.mark.parametrize("gap", GAPS)
@pytest.mark.parametrize("before", [0, 1, 2])
async def test_a_session_waits_for_an_entry_until_it_is_corrected(hotel, archive, tmp_path, gap, before):
    first = [dated(undated(f"first-{number}")) for number in range(before)]
    later = [dated(undated(f"later-{number}", 100)) for number in range(2)]
    archive(dated(undated("last", 100)), name="b.jsonl")
    command = "replay", "stays", archive(*first, GAPS[gap], *later), "--journal", tmp_path / "journal"

    for _ in range(2):
        [warning] = (await hotel.cli.json(*command, code=1))["warnings"]
        assert (f"a.jsonl:{before + 1}," in warning, await hotel.nights("7")) == (True, before)

    archive(*first, dated(undated("second", 10)), *later)
    await hotel.cli.json(*command)
    assert await hotel.nights("7") == before + 310


async def test_a_damaged_file_holds_back_the_later_files_of_sessions(hotel, archive):
    archive('[{"messageId": "cut', name="a.json")
    report = await hotel.cli.json("replay", "stays", archive(dated(undated("later")), name="b.jsonl"), code=1)

    assert (report["damaged"], await hotel.nights("7")) == (1, 0)


async def test_a_dry_run_lists_every_unreadable_entry_and_says_where_a_replay_would_stop(hotel, archive):
    report = await hotel.cli.json("replay", "stays", archive("{a", "{b", "{c"), "--dry-run", code=1)

    assert (report["unreadable"], "a.jsonl:1," in report["warnings"][0]) == (3, True)


async def test_an_old_entry_does_not_hold_back_its_session(hotel, archive):
    old = undated("old", 10) | {"enqueuedAt": (datetime.now(UTC) - timedelta(days=400)).isoformat()}
    report = await hotel.cli.json("replay", "stays", archive(old, dated(undated("new"))), code=1)

    assert (report["too_old"], await hotel.nights("7")) == (1, 1)


async def test_an_unreadable_entry_holds_back_nothing_without_sessions(hotel, archive):
    await hotel.cli.json("replay", "bookings", archive("{a", dated(undated("new"))), *WHY, code=1)

    assert (await hotel.nights("7"), await outcomes(hotel)) == (1, ["unknown"])


@pytest.mark.parametrize("has_journal", [False, True])
@pytest.mark.parametrize("takes_effect", [False, True])
@pytest.mark.parametrize("at", [1, 4])
async def test_a_lost_connection_is_reported_and_a_second_run_finishes(
    hotel, archive, monkeypatch, tmp_path, at, takes_effect, has_journal
):
    rooms = "abcde"
    folder = archive(*(dated(undated(f"m-{room}", room=room)) for room in rooms))
    command = "replay", "bookings", folder, *WHY, *(("--journal", tmp_path / "journal") if has_journal else ())
    with monkeypatch.context() as patches:
        patches.setattr(replay, "_RETRY_BUDGET", 0)
        fail(patches, CosmosStore, "commit", TransientFailure("Reset."), at=at, takes_effect=takes_effect)
        report = await hotel.cli.json(*command, code=3)

    applied = sum([await hotel.nights(room) for room in rooms])
    assert report["processed"] <= applied <= report["processed"] + report["failed"]
    assert (len(report["warnings"]), await outcomes(hotel)) == (1, ["unknown"])

    await hotel.cli.json(*command)
    assert [await hotel.nights(room) for room in rooms] == [1] * len(rooms)


async def test_ctrl_c_finishes_and_counts_the_batch_that_has_begun(hotel, archive, monkeypatch):
    command = "replay", "bookings", archive(*(dated(undated(f"m{number}")) for number in range(5))), *WHY
    run, commit, tasks = replay.Replay.run, CosmosStore.commit, []

    async def noting_task(*arguments):
        tasks.append(asyncio.current_task())
        return await run(*arguments)

    async def interrupted(*arguments, **options):
        result = await commit(*arguments, **options)
        if tasks:
            tasks.pop().cancel()
            await asyncio.sleep(0)
        return result

    with monkeypatch.context() as patches:
        patches.setattr(replay.Replay, "run", noting_task)
        patches.setattr(CosmosStore, "commit", interrupted)
        report = await hotel.cli.json(*command, code=3)
    assert (report["processed"], await hotel.nights("7"), await outcomes(hotel)) == (2, 2, ["unknown"])

    await hotel.cli.json(*command)
    assert await hotel.nights("7") == 5
