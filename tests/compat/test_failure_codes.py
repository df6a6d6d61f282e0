"""Failures are told apart by their stored codes, however they are worded, and those of 0.15.0 by their old texts."""

import json
import logging
import os
import subprocess
import sys
from functools import cache
from types import SimpleNamespace

import pytest

from shared.idempotency.diagnostics.description import Code
from shared.idempotency.diagnostics.stored_descriptions import from_log
from shared.idempotency.markers.claims import Claim
from shared.operations.dev.deliveries import Results
from shared.operations.dev.recorder import _Recorder
from shared.operations.failed_messages import causes
from shared.operations.failed_messages.grouping import cause_key
from shared.parking.rows import description_in
from shared.timers.record import Step
from shared.transports.dead_letter_text import from_dead_letter
from tests.compat.recorded import RELEASES, ROOT, folder_of

V0_15 = "a3c08d3e"
CURRENT, REWORDED = "current", "reworded"
WRITERS = pytest.mark.parametrize("writer", [*RELEASES[RELEASES.index(V0_15) :], CURRENT, REWORDED])
DECISIONS = {
    causes.is_version_conflict: {"reused-version"},
    causes.is_late_version_zero: {"late-zero"},
    causes.is_too_old_to_compare: {"too-old", "batch-too-old"},
    causes.is_far_future_version: {"far-future"},
    causes.ended_as_stale: {"overtaken"},
}
NEW_SINCE_0_15 = {"too-old", "batch-too-old", "far-future"}


@cache
def written_by(writer):
    if writer in RELEASES:
        return json.loads((folder_of(writer) / "failures.json").read_text())

    modules = ["tests.compat.rewording"] * (writer == REWORDED) + ["tests.compat.failing_app"]
    return json.loads(subprocess.check_output([sys.executable, "-m", *modules], cwd=ROOT, timeout=120))  # noqa: S603


def dead_letters(writer):
    stored = written_by(writer)["deadLetters"]
    return {case: (reason, from_dead_letter(reason, text)) for case, (reason, text) in stored.items()}


def parked_events(writer):
    return {case: (row["Reason"], description_in(row)) for case, row in written_by(writer)["parkedRows"].items()}


def refusals(writer):
    stored = written_by(writer)["claims"]
    return {case: Claim.from_json(claim).refusal.description for case, claim in stored.items()}


def logged(writer):
    stored = written_by(writer)["log"]
    return {case: from_log(fields.get("error") or fields["description"], fields) for case, fields in stored.items()}


def summaries(writer):
    rejections = [*dead_letters(writer).items(), *parked_events(writer).items()]
    texts = [*((case, text) for case, (_, text) in rejections), *refusals(writer).items()]
    texts += [(case, text) for case, text in logged(writer).items() if case.startswith("rejected")]
    return {(case, comparable(causes.cause_of(text))) for case, text in texts}


def comparable(text):
    """Undo the rewording."""
    return text.lower().replace(";", ",")


def codes_of(descriptions):
    return {case: text.code for case, text in descriptions.items() if text.code is not Code.OTHER}


def test_every_text_of_the_library_is_reworded():
    current, reworded = dead_letters(CURRENT), dead_letters(REWORDED)
    assert [case for case in current if current[case] == reworded[case]] == ["refused"]  # The handler's own text


@WRITERS
@pytest.mark.parametrize("read", [dead_letters, parked_events])
def test_each_rejection_gets_its_own_treatment(writer, read):
    rejections = read(writer)
    for decide, cases in DECISIONS.items():
        expected = cases - NEW_SINCE_0_15 if writer == V0_15 else cases
        if read is parked_events:
            expected = expected - {"batch-too-old"}  # A hub's events are parked one by one.
        assert {case for case, rejection in rejections.items() if decide(*rejection)} == expected, decide.__name__


@WRITERS
@pytest.mark.parametrize("read", [dead_letters, parked_events])
def test_messages_that_fail_for_one_bug_are_one_group_whatever_their_retries(writer, read):
    rejections = (read(writer)[case] for case in ("bug", "same-bug"))
    messages = [SimpleNamespace(reason=reason, description=description) for reason, description in rejections]
    assert set(map(cause_key, messages)) == {("Failed", "KeyError")}


@WRITERS
def test_a_claim_says_why_its_message_was_refused(writer):
    expected = {"overtaken": Code.OVERTAKEN, "crashed-call": Code.CRASHED_CALL}
    codes = codes_of(refusals(writer))
    assert {case: code for case, code in codes.items() if case != "in-doubt"} == expected


@WRITERS
def test_the_log_says_which_failures_have_their_own_advice(writer):
    expected = {
        "Retrying early": Code.EARLY_VERSION,
        "Retrying crashed": Code.CRASHED,
        "RelayRetrying full": Code.OVER_QUOTA,
        "rejected in-doubt": Code.NO_LOOK_UP,
    }
    codes = codes_of(logged(writer))
    assert {case: codes.get(case) for case in expected} == expected
    assert [case for case, code in codes.items() if code is Code.CRASHED] == ["Retrying crashed"]


@WRITERS
def test_a_timers_step_says_why_it_is_unfinished(writer):
    steps = {case: Step.model_validate(step).description for case, step in written_by(writer)["timerSteps"].items()}
    expected = {"crashed": Code.CRASHED, "slow": Code.TIMED_OUT, "gone": Code.PARTITION_GONE}
    if writer == V0_15:
        del expected["gone"]
    assert codes_of(steps) == expected


def test_commands_leave_out_the_same_hashes_and_advice_after_a_rewording():
    assert summaries(REWORDED) == summaries(CURRENT)


def test_commands_leave_out_the_hashes_and_advice_that_0_15_has_stored():
    shown = summaries(V0_15)
    assert {text for case, text in shown if case.endswith("reused-id")} == {
        "id reused-id was already used for other content."
    }
    assert [text for _, text in shown if "`effects" in text or "key " in text or "resubmit" in text] == []


def test_send_shortens_a_reworded_rejection_that_the_worker_has_recorded(tmp_path):
    recording = tmp_path / f"{os.getpid()}-send"
    recording.touch()
    ended = {"event": "DeliveryEnded", "consumer": "notes", "outcome": "rejected", "reason": "FingerprintMismatch"}
    _Recorder(tmp_path, str).emit(logging.makeLogRecord(ended | written_by(REWORDED)["log"]["rejected reused-id"]))

    results = Results()
    results.add(json.loads(recording.read_text())["fields"])
    assert [comparable(result.detail) for result in results.ended] == [
        "fingerprintmismatch: id reused-id was already used for other content."
    ]


def test_http_clients_are_spared_the_same_advice_after_a_rewording():
    current, reworded = (written_by(writer)["responses"].values() for writer in (CURRENT, REWORDED))
    assert list(map(comparable, reworded)) == list(map(comparable, current))
    assert [detail for detail in current if "=" in detail or "handler" in detail] == []


def test_a_row_that_0_15_has_reopened_for_another_cause_loses_its_fields():
    row = written_by(CURRENT)["parkedRows"]["late-zero"] | written_by(V0_15)["parkedRows"]["refused"]
    description = description_in(row)
    assert (description, description.code) == ("The account is closed.", Code.OTHER)
