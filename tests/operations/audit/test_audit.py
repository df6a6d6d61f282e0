"""Tests that changes made by operators are recorded in the audit table and in the app's telemetry."""

import asyncio
import base64
import json
import logging
import random
import sys
from contextlib import suppress
from dataclasses import replace
from datetime import UTC, datetime, timedelta

import pytest

from local.monitor import Monitor
from shared.idempotency import Create
from shared.operations.audit.earlier_try import EarlierTry
from shared.operations.audit.times import Times
from shared.operations.audit.trail import MAX_TERM, TABLE, Audit, Failure, Subject, find_actions
from shared.operations.errors import Gaps, ServiceUnavailable
from shared.operations.search.resolver import actions_of
from shared.operations.stuck_work import outbox
from tests.support.hotel import booking
from tests.support.terminal import WHY


async def test_the_log_and_the_audit_table_record_the_same_actions(hotel, caplog) -> None:
    """Each resubmitted message gets one log record, even when the audit table needs several rows to list them all."""
    caplog.set_level(logging.INFO, "idempotency.operators")
    subjects = [Subject(f"bookings:{number}", "é" * 120) for number in range(101)]
    async with Audit(hotel.services, "operator", "Fixed.").recording("Resubmitted", subjects):
        assert {each.outcome.partition(":")[0] for each in await find_actions(hotel.services)} == {"unknown"}
    names = {"who": "who", "action": "action", "subject": "subject", "message_id": "messageId", "why": "why"}
    written = [{names[name]: getattr(each, name) for name in names} for each in await find_actions(hotel.services)]
    logged = [vars(record) for record in caplog.records if record.name == "idempotency.operators"]
    assert [{name: record[name] for name in names.values()} for record in logged] == written
    assert len(written) == len(subjects) > len(await find_actions(hotel.services, max_rows=1, gaps=(gaps := Gaps())))
    assert gaps.notes


async def test_a_change_that_ends_in_an_error_is_recorded_as_unknown(hotel) -> None:
    with pytest.raises(ServiceUnavailable):
        async with Audit(hotel.services, "operator", "Fixed.").recording("unblock", [Subject("stays:1", "m")]):
            raise ServiceUnavailable("Cosmos DB is unavailable.")
    assert [each.outcome for each in await find_actions(hotel.services)] == ["unknown: Cosmos DB is unavailable"]


async def test_an_edit_is_previewed_and_recorded_with_its_original(hotel, tmp_path) -> None:
    name = await hotel.park(booking("1", nights=8), "e1")
    (tmp_path / "body").write_bytes(booking("1", nights=2))
    command = ("parked", "resubmit", name, "--body", tmp_path / "body", "--new-id", "e2")
    changes = {'-"nights": 8}', '+"nights": 2}', "+message id: e2"}
    assert changes <= set((await hotel.cli(*command, "--dry-run")).out.splitlines())
    assert (await find_actions(hotel.services), await hotel.nights("1")) == ([], 0)
    await hotel.cli.json(*command, *WHY)
    [action] = await actions_of(hotel.services, "e2", Gaps())
    assert (action.parameters["new_id"], action.outcome, await hotel.nights("1")) == ("e2", "succeeded", 2)
    assert {*changes, booking("1", nights=8).decode()} <= set((await hotel.cli("audit", "show", name)).out.splitlines())


async def test_a_large_original_is_kept_whole(hotel, tmp_path) -> None:
    name = await hotel.park(body := random.randbytes(200_000), "e1")  # noqa: S311
    await hotel.cli.json("parked", "discard", name, *WHY)
    await hotel.cli.json("audit", "show", name, "--save-body", tmp_path / "body")
    assert (tmp_path / "body").read_bytes() == body


async def test_log_records_are_exported_before_the_process_exits(tmp_path) -> None:
    program = """if True:
        import sys
        from shared.operations.audit.log import export_to, log
        export_to(sys.argv[1], keyless=False)
        log("ann@example.org", "Resubmitted", "place_order:17", "1001/placed", "Mended.")
    """
    async with Monitor.serving(directory=tmp_path) as monitor:
        process = await asyncio.create_subprocess_exec(sys.executable, "-c", program, monitor.connection_string)
        assert await process.wait() == 0
        [line] = [json.loads(each) for each in monitor.logs.read_text().splitlines()]
    assert (line["fields"]["event"], line["fields"]["messageId"]) == ("OperatorActed", "1001/placed")


async def test_an_exporter_that_cannot_be_imported_is_one_warning(hotel, monkeypatch, capsys, tmp_path):
    monkeypatch.setitem(sys.modules, "opentelemetry.sdk._logs", None)
    async with Monitor.serving(directory=tmp_path) as monitor:
        hotel.services.insights = monitor.connection_string
        for name in ("stays:1", "stays:2"):
            audit = await Audit.begin(hotel.services, "Fixed.")
            async with audit.recording("unblock", [Subject(name, "m")]):
                pass
    assert [each.outcome for each in await find_actions(hotel.services)] == ["succeeded"] * 2
    assert capsys.readouterr().err.count("not in Application Insights") == 1


async def test_an_outbox_message_can_be_shown_and_is_saved_after_its_discard(hotel, tmp_path) -> None:
    body = b"Dear guest. " * 20_000
    header = dict.fromkeys(("contentType", "sessionId", "partitionKey", "correlationId", "due"))
    header |= {"partition": "1", "id": "a", "subject": "Confirmed", "properties": {"guest": "Ann"}}
    document = {
        "id": "outbox-a",
        "type": "outbox",
        "destination": "mail",
        "parked": {"reason": "TooLarge", "description": "No.", "at": "2026-01-31T12:00:00+00:00"},
        "message": base64.b64encode(json.dumps(header).encode() + b"\n" + body).decode(),
    }
    await hotel.rooms.commit("1", [Create("outbox-a", document)])
    shown = (await hotel.cli("outbox", "show", "a", "--save-body", tmp_path / "shown")).out
    assert [text in shown for text in ("Confirmed", "Ann", "Dear")] == [True, False, False]
    shown = (await hotel.cli("outbox", "show", "a", "--body", "--properties")).out
    assert [text in shown for text in ("Ann", "Dear")] == [True, True]
    await hotel.cli.json("outbox", "discard", "a", *WHY)
    kept = (await hotel.cli("audit", "show", "a", "--save-body", tmp_path / "kept")).out
    assert (len(kept) < 3_000, "Dear guest." in kept, "Confirmed" in kept, "{" in kept) == (True, True, True, False)
    assert (tmp_path / "shown").read_bytes() == (tmp_path / "kept").read_bytes() == body


async def test_the_list_fits_80_columns_without_splitting_a_word(hotel) -> None:
    name, why = await hotel.park(booking("1"), "e" * 40), "The producer sent it twice by mistake. " * 4
    await hotel.cli.json("parked", "discard", name, "--why", why)
    listed = (await hotel.cli("audit", "list")).out
    assert max(map(len, listed.splitlines())) <= 80
    assert all(text in " ".join(listed.split()) for text in (f"Discarded {name}", "e" * 40, why.strip()))


@pytest.mark.parametrize(
    ("action", "parameters", "is_certain", "are_gone", "is_finished"),
    [
        ("resolve", {"done": True}, True, False, True),
        ("resolve", {"done": True}, False, True, True),
        ("resolve", {"done": True}, False, False, False),
        ("resolve", {"done": False}, True, True, False),
        ("close", {"done": True}, True, True, False),
    ],
)
async def test_an_earlier_try_has_finished_an_item_only_if_it_made_the_same_change(
    hotel, *, action, parameters, is_certain, are_gone, is_finished
) -> None:
    with suppress(ServiceUnavailable):
        async with Audit(hotel.services, "operator", "Fixed.").recording(action, [Subject("call", "m")], parameters):
            if not is_certain:
                raise ServiceUnavailable("Cosmos DB is unavailable.")

    finished = await EarlierTry(hotel.services, "resolve", {"done": True}).finished(["call"], are_gone=are_gone)

    assert bool(finished) is is_finished


async def test_an_old_rows_term_is_its_partition_unless_it_is_cut_or_named_after_the_key(hotel) -> None:
    key = "5f" * 20
    row = {"PartitionKey": "20260105T000000Z", "RowKey": "1", "At": datetime.now(UTC), "Who": "ann", "Why": "Fixed."}
    terms = [["north"], ["x" * MAX_TERM], [f"once-{key}"]]
    columns = {"Action": "close", "Subjects": json.dumps([[key, "m"]] * 3), "Terms": json.dumps(terms)}
    await hotel.services.write_row(TABLE, row | columns)

    assert [action.partitions for action in await find_actions(hotel.services)] == [["north"], [], []]


async def test_the_failure_and_the_times_of_a_subject_are_read_as_they_were_recorded(hotel) -> None:
    now = datetime.now(UTC)
    failure = Failure("refused", "mail", "No.", now)
    times = Times("billing", "bob", now, now + timedelta(days=1))
    subject = Subject("a", "m", failure=failure, times=times)
    async with Audit(hotel.services, "operator", "Fixed.").recording("skip", [subject]):
        pass

    assert [(action.failure, action.times) for action in await find_actions(hotel.services)] == [(failure, times)]


REFUSAL = {"reason": "TooLarge", "description": "No.", "at": "2026-01-31T12:00:00+00:00"}


@pytest.mark.parametrize(
    ("fields", "kind"),
    [({"parked": REFUSAL}, "refused"), ({"unsent": 1, "refused": REFUSAL}, "refused"), ({"unsent": 1}, None)],
    ids=["parked", "refused", "late"],
)
async def test_the_refusal_of_an_outbox_message_is_kept_for_its_history(hotel, fields, kind) -> None:
    document = {"id": "outbox-a", "type": "outbox", "destination": "mail", "message": "kept", **fields}
    await hotel.rooms.commit("1", [Create("outbox-a", document)])

    [item] = await outbox.find(hotel.services)

    assert (item.failure and item.failure.kind) == kind
    assert replace(item, published=None).failure is None  # A claim has such a field if its partition key is named so.
