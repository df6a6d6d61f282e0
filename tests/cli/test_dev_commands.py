"""What `dev`, `advance` and `send` refuse and return. Canned responses take the place of a running `dev`."""

import json
import os
from datetime import UTC, datetime
from unittest.mock import AsyncMock, Mock

import pytest

from shared.operations.environment.target import DEV_SETTINGS
from tests.support.terminal import run_in

PLAIN_APP = """
import azure.functions as func

app = func.FunctionApp()
"""
APP = """
from idempotent_consumers.app import IdempotentApp
from idempotent_consumers.idempotency import Occurrence

app = IdempotentApp(database="hotel")
app.queue("mails")
rooms = app.container("rooms", partition_key="/room")

@app.on_timer("0 0 2 * * *", name="nightly", container=rooms)
async def nightly(occurrence: Occurrence, work): ...

@app.on_timer("0 0 2 * * *", name="reminders", container=rooms, due=lambda now: [])
async def reminders(occurrence: Occurrence, work): ...
"""
SETTINGS = {"AzureWebJobsStorage": "UseDevelopmentStorage=true"}


@pytest.fixture
def folder(tmp_path):
    (tmp_path / "function_app.py").write_text(PLAIN_APP)
    (tmp_path / "host.json").write_text("{}")
    return tmp_path


@pytest.fixture
def under_dev(folder):
    """Write the file by which commands recognise a running `dev`."""
    binding = {"is_trigger": True, "sessions": False, "connection": "AzureWebJobsStorage"}
    entities = [
        binding | {"name": "letters", "function": "post", "kind": "queue"},
        binding | {"name": "jobs", "function": "work", "kind": "storage queue"},
    ]
    content = {"Pid": os.getpid(), "Values": SETTINGS, "AppUrl": "canned", "Entities": entities}

    (folder / DEV_SETTINGS).parent.mkdir()
    (folder / DEV_SETTINGS).write_text(json.dumps(content | {"QueuesUseBase64": True}))
    return folder


@pytest.mark.parametrize(
    ("options", "is_python_too_old", "has_own_host"),
    [
        ([], False, True),
        (["--debug", "--log-level", "debug"], False, True),
        (["--func"], False, False),
        (["--no-host"], False, False),
        (["--func"], True, False),
        (["--no-host"], True, False),
        ([], True, None),
    ],
)
def test_only_the_host_of_dev_needs_a_recent_python(folder, monkeypatch, options, is_python_too_old, has_own_host):
    monkeypatch.setattr("local.dev.serve", serve := Mock(return_value=0))
    monkeypatch.setattr("shared.cli.dev._WORKER_PYTHON", (99, 0) if is_python_too_old else (3, 0))

    ran = run_in(folder, "dev", *options)

    assert ran.code == (2 if has_own_host is None else 0), ran
    assert (serve.call_args.args[0].host if serve.called else None) is has_own_host


@pytest.mark.parametrize(("last", "code"), [({"done": True}, 0), ({"done": False, "busy": ["mails"]}, 1)], ids=str)
def test_advance_moves_the_clock_until_it_arrives_or_the_app_stays_busy(under_dev, monkeypatch, last, code):
    now = {"now": datetime.now(UTC).isoformat()}
    host = AsyncMock(side_effect=[now | {"done": False}, now | last, AssertionError("The clock was moved again.")])
    monkeypatch.setattr("shared.cli.advance.post_to_host", host)

    ran = run_in(under_dev, "advance")

    assert (ran.code, host.call_count) == (code, 2)


@pytest.mark.parametrize(
    ("app", "name", "scheduled", "is_outbox_sent", "code"),
    [
        (PLAIN_APP, "letters", ["m"], True, 0),
        (PLAIN_APP, "letters", [], True, 1),
        (PLAIN_APP, "jobs", ["m"], True, 2),
        (APP, "mails", ["m"], True, 0),
        (APP, "mails", ["m"], False, 1),
    ],
    ids=["plain function", "none scheduled", "Storage queue", "outbox sent", "outbox behind"],
)
def test_delivering_scheduled_messages_succeeds_only_if_there_were_some_and_none_is_left(
    under_dev, monkeypatch, app, name, scheduled, is_outbox_sent, code
):
    (under_dev / "function_app.py").write_text(app)
    module = "shared.cli.subcommands.send_scheduled"
    monkeypatch.setattr(f"{module}.deliver_scheduled", AsyncMock(return_value=scheduled))
    monkeypatch.setattr(f"{module}.wait_for_outbox", AsyncMock(return_value=is_outbox_sent))

    ran = run_in(under_dev, "send", name, "--scheduled")

    assert ran.code == code, ran


@pytest.mark.parametrize(
    ("words", "due"),
    [
        (["nightly", "--id", "2026-01-31T02:00:00Z"], "2026-01-31T02:00:00+00:00"),
        (["nightly"], None),
        (["reminders", "--id", "no time"], None),
    ],
    ids=str,
)
def test_an_id_is_the_scheduled_time_unless_the_timer_chooses_its_occurrences(under_dev, monkeypatch, words, due):
    (under_dev / "function_app.py").write_text(APP)
    host = AsyncMock(return_value={"due": due, "earlier": None})
    monkeypatch.setattr("shared.operations.dev.timers.post_to_host", host)

    ran = run_in(under_dev, "send", *words, "--wait", "0")

    assert ran.code == 0, ran
    assert host.call_args.args[1]["due"] == due


@pytest.mark.parametrize(
    ("is_loading", "options", "waits"),
    [(True, [], True), (False, [], False), (True, ["--settings", "other.json"], False), (True, ["--from-env"], False)],
)
def test_a_command_waits_for_a_reload_only_if_dev_is_its_target(under_dev, monkeypatch, is_loading, options, waits):
    monkeypatch.setattr("shared.cli.terminal.invocation.wait_until_loaded", wait := Mock())
    (under_dev / "other.json").write_text(json.dumps({"Values": SETTINGS}))
    if is_loading:
        (under_dev / DEV_SETTINGS).with_name("loading").touch()

    run_in(under_dev, "send", "jobs", "--scheduled", *options, settings=SETTINGS)

    assert wait.called is waits
