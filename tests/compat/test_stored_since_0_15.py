"""Tests that the formats which are new in version 0.15.0 are still read, and that its messages' copies are known."""

import json
from dataclasses import replace
from datetime import timedelta

import pytest

import shared.idempotency as lib
from shared.operations.audit.trail import Failure, find_actions
from shared.operations.environment.services import Services
from shared.operations.environment.target import Target
from shared.parking.storage_account import KeyedAccount, connect
from shared.parking.table import TableParkingLot
from tests.cli.conftest import requirements_check  # noqa: F401
from tests.compat.clinic_app import FAR_FUTURE, START, Clinic
from tests.compat.conftest import give_trigger, since
from tests.compat.once_app import OnceApp
from tests.compat.program import PARKED, word
from tests.compat.timers_app import WEEKLY, Timers, day

pytestmark = pytest.mark.asyncio(loop_scope="module")
release = since("a3c08d3e")
CLINIC = ("--app", "tests.compat.clinic_app:app")


@pytest.fixture
def clinic(release, monkeypatch):
    monkeypatch.setenv("AzureWebJobsStorage", release.settings["AzureWebJobsStorage"])
    return Clinic(release.settings, "processed again")


async def admit(clinic, queue, patient, bed):
    return await clinic.send(queue, patient, ward="fenced", patient=patient, bed=bed)


async def test_the_first_release_with_fences_has_stored_both_kinds(release_a3c08d3e):
    records = map(json.loads, (release_a3c08d3e.folder / "stored.jsonl").read_text().splitlines())
    fences = {content["id"] for _, _, content in records if "fenceSchema" in content}
    assert fences >= {"marker-fence", "marker-fence-calls"}


async def test_a_partitions_fences_are_hidden_from_handlers_and_commands(release, clinic, command):
    async with clinic.runtime() as runtime:
        found = await runtime.stores["wards"].find("fenced", {}, limit=100)
    listed = json.dumps(await command(release, "documents", "list", "wards", "fenced", *CLINIC))

    assert {"ann", "bob"} <= {document.id for document in found}
    assert not any(document.id.startswith("marker-") for document in found)
    assert "bob" in listed
    assert "marker-fence" not in listed


@pytest.mark.parametrize(("queue", "patient", "bed"), [("admissions", "ann", "1"), ("paid-admissions", "bob", "2")])
async def test_a_copy_of_a_message_that_has_written_a_fence_is_a_duplicate(clinic, queue, patient, bed):
    copy = await admit(clinic, queue, patient, bed)
    assert (word(copy), copy.result) == ("Duplicate", "recorded")
    assert clinic.charges == []


@pytest.mark.parametrize(("queue", "charges"), [("admissions", 0), ("paid-admissions", 1)])
async def test_new_messages_commit_beside_the_stored_fences(clinic, queue, charges):
    assert word(await admit(clinic, queue, f"late for {queue}", "1")) == "Refused"
    assert await admit(clinic, queue, f"new in {queue}", f"bed of {queue}") == lib.Processed("processed again")
    assert len(clinic.charges) == charges


async def test_a_request_marker_stops_a_retry_with_another_function_key(clinic):
    status, problem = await clinic.post_visit("rotated-key")
    assert (status, problem["type"]) == (409, "urn:problem-type:idempotency:already-processed")
    assert await clinic.post_visit("first-key") == (200, "recorded")


async def set_state(clinic, bed, state, version):
    return word(await clinic.send("bed-states", f"{bed}-{state}", ward="w", bed=bed, state=state, version=version))


async def test_a_latest_state_tells_a_copy_from_another_state_with_its_version(clinic):
    async with clinic.runtime() as runtime:
        bed = await lib.UnitOfWork(runtime.stores["beds"], "w").get("kept")
    assert bed == {"id": "kept", "wardId": "w", "state": "free", "version": 2}

    assert await set_state(clinic, "kept", "free", 2) == "Stale"
    assert await set_state(clinic, "kept", "taken", 2) == "FingerprintMismatch"
    assert await set_state(clinic, "kept", "taken", 3) == "Processed"


async def test_only_a_newer_version_restores_a_deleted_latest_state(clinic):
    async def stored():
        async with clinic.runtime() as runtime:
            return await lib.UnitOfWork(runtime.stores["beds"], "w").get("removed")

    assert await set_state(clinic, "removed", "free", 2) == "Stale"
    assert await stored() is None

    assert await set_state(clinic, "removed", "taken", 3) == "Processed"
    assert (await stored())["state"] == "taken"


async def test_the_copy_of_an_applied_time_in_the_far_future_is_not_rejected(release_a3c08d3e):
    clinic = Clinic(release_a3c08d3e.settings, "processed again")
    copy = await clinic.send("readings", "ahead", ward="w", bed="ahead", at=FAR_FUTURE)

    assert (word(copy), copy.result) == ("Duplicate", "recorded")
    assert word(await clinic.send("readings", "another id", ward="w", bed="ahead", at=FAR_FUTURE)) == "Stale"
    assert await set_state(clinic, "ahead", "free", FAR_FUTURE) == "Stale"


async def test_a_renewed_marker_is_renewed_again_only_a_week_after_its_renewal(clinic):
    async def renewal_after_copy(days):
        assert await clinic.send("rounds", "daily", days=days, ward="renewed") == lib.Duplicate(None, START)
        key = lib.DeduplicationKey.of("rounds", "rounds", "daily")
        async with clinic.runtime() as runtime:
            store = runtime.consumers["rounds"].consumer.store
            return (await store.read("renewed", f"marker-{key.digest}")).body["renewedAt"]

    assert await renewal_after_copy(26) == (START + timedelta(days=20)).isoformat()
    assert await renewal_after_copy(28) == (START + timedelta(days=28)).isoformat()


async def test_a_renewed_once_key_outlives_its_first_retention(clinic, monkeypatch):
    monkeypatch.setattr(lib.SystemClock, "now", lambda _: START + timedelta(days=40))
    assert await clinic.remind({"id": "daily"}) == "recorded"


@pytest.fixture
def once(release, monkeypatch):
    monkeypatch.setenv("AzureWebJobsStorage", release.settings["AzureWebJobsStorage"])
    monkeypatch.setenv("WEBSITE_AUTH_ENABLED", "True")
    return OnceApp("processed again")


async def test_a_once_key_gives_its_signed_in_user_the_recorded_response(once):
    assert await once.request_as("alice") == (201, b"recorded")


@pytest.mark.parametrize("id", ["signed-in", "finished"], ids=["another user's", "an anonymous request's"])
async def test_a_signed_in_user_does_not_get_the_response_of_another_caller(once, id):
    status, _ = await once.request_as("bob", id)
    assert status == 422


async def test_a_helpers_default_fingerprint_is_not_compared(release_a3c08d3e, monkeypatch):
    monkeypatch.setenv("AzureWebJobsStorage", release_a3c08d3e.settings["AzureWebJobsStorage"])
    assert await OnceApp("processed again").mail({"id": "finished", "to": "another address"}) == "recorded"


async def test_the_once_key_of_a_function_with_a_trigger_keeps_its_default_fingerprint(release_a3c08d3e, monkeypatch):
    monkeypatch.setenv("AzureWebJobsStorage", release_a3c08d3e.settings["AzureWebJobsStorage"])
    once = OnceApp("processed again")
    give_trigger(once.app, once.mail)
    assert await once.mail({"id": "finished"}) == "recorded"

    with pytest.raises(lib.FingerprintMismatch):
        await once.mail({"id": "finished", "to": "another address"})


async def test_a_message_that_the_relay_has_parked_for_a_mixed_topic_can_be_sent(release_a3c08d3e, command):
    result = await command(release_a3c08d3e, "outbox", "send", "--all", "--dry-run", *CLINIC)
    assert (result["count"], result["skipped"]) == (1, {})


async def test_a_purged_event_is_listed_without_its_body_and_is_not_parked_again(release):
    (kept,) = [row async for row in release.parked.all() if row.consumer == "purged"]
    opened = await release.parked.opened(kept)
    assert (kept.state, kept.purged_at) == ("Discarded", START)
    assert (opened.source, opened.message_id, opened.body) == ("stock-movements", "body-blob", b"")

    lot = TableParkingLot(lambda: connect(KeyedAccount(release.settings["AzureWebJobsStorage"])))
    assert not await lot.park(replace(PARKED["body-blob"], consumer="purged"))
    await lot.close()


async def test_a_purged_original_is_reported_as_purged(release, command):
    (row,) = (await command(release, "audit", "list", "x:3"))["actions"]
    assert (row["action"], row["outcome"]) == ("Discarded", "succeeded")

    refusal = await command(release, "audit", "show", "x:3", "--save-body", "body", expected_code=2)
    assert "purged the original of x:3 on 2026-01-05" in json.dumps(refusal)


async def test_an_audit_row_keeps_each_subjects_outcome_and_failure(release):
    actions = await find_actions(Services(release.program.app, Target("the test", release.settings)))
    done, not_done, in_doubt = (action for action in actions if action.subject.startswith("y:"))

    assert (done.outcome, not_done.outcome) == ("succeeded", "failed")
    assert in_doubt.outcome == "unknown: The connection was lost"
    assert (done.failure, not_done.failure) == (Failure("dead-lettered", "orders", "Refused: No.", START), None)
    assert done.parameters == {"accepted_risks": ["duplicate"]}


def unfinished(progress):
    return [(step.partition, f"{step.due:%m-%d}", step.state, step.cause) for step in progress.steps()]


async def test_a_timer_continues_each_partition_where_it_stood(release):
    timers = Timers(release.settings)
    refused = ("refused", "02-01", "rejected", "Refused: No.")
    async with timers.progress("billing", day(2, 3)) as progress:
        assert unfinished(progress) == [("failing", "02-01", "failing", "RuntimeError"), refused]

    await timers.fire("billing", day(2, 1))
    assert timers.ran == ["02-01 failing"]

    await timers.fire("billing", day(5, 1))
    caught_up = [f"{month}-01 {member}" for month in ("03", "04", "05") for member in ("billed", "failing", "refused")]
    assert sorted(timers.ran) == ["02-01 failing", *caught_up, "05-01 skipped"]
    async with timers.progress("billing", day(5, 2)) as progress:
        assert unfinished(progress) == [refused]


async def test_a_timer_finishes_its_crashed_step_and_its_earlier_schedule_but_not_a_skipped_time(release):
    timers = Timers(release.settings, WEEKLY)
    async with timers.progress("report", day(5, 3)) as progress:
        assert [(f"{step.due:%m-%d}", step.state) for step in progress.steps()] == [("04-01", "crashed")]

    await timers.fire("report", day(5, 4))
    assert timers.ran == ["04-01", "05-01", "05-04"]


async def test_a_timer_with_due_shows_its_first_crash_until_a_run_ends(release):
    timers = Timers(release.settings)
    async with timers.progress("export", day(2, 3)) as progress:
        assert progress.crashed_at == day(2, 1)

    await timers.fire("export", day(2, 3))
    async with timers.progress("export", day(2, 3)) as progress:
        assert progress.crashed_at is None
    assert timers.ran == ["02-01"]
