"""The data of `dev` survives a restart and a kill. `--empty` deletes it, and a damaged file stops `dev`."""

import json
import shutil
import signal
import sqlite3
import struct
import subprocess
from contextlib import closing, suppress

import psutil
import pytest

from local.dev.data import Data
from local.stack import PartFailed
from tests.simulation.checkout.releases import is_in_history
from tests.support.dev import ROOT, TIMEOUT_SECONDS, run, running_dev
from tests.support.waiting import wait_until

APP = """
from datetime import timedelta

import azure.functions as func
from idempotent_consumers import Refused
from idempotent_consumers.app import IdempotentApp

app = IdempotentApp(database="library")
loans = app.container("loans", partition_key="/reader")
reminders = app.queue("reminders")


@app.on_queue("borrowed", container=loans, partition="reader", publishes=[reminders])
async def borrow(loan: dict, work) -> None:
    if "book" not in loan:
        raise Refused("No book.")
    work.create({"id": f"loan-{loan['book']}"})
    work.publish(reminders.message(loan, delay=timedelta(hours=1)))


@app.on_queue(reminders, container=loans, partition="reader")
async def remind(loan: dict, work) -> None:
    work.create({"id": f"reminder-{loan['book']}"})


@app.on_event_hub("visits", container=loans, partition="reader")
async def visit(event: dict, work) -> None:
    work.create({"id": f"visit-{event['day']}"})


@app.queue_trigger("message", "jobs", "AzureWebJobsStorage")
def job(message: func.QueueMessage) -> None:
    print("Job", message.get_json(), flush=True)
"""
RELEASE_WITHOUT_KEPT_MESSAGES = "66d301e7"


@pytest.fixture
def folder(tmp_path):
    (folder := tmp_path / "app").mkdir()
    (folder / "function_app.py").write_text(APP)
    shutil.copy(ROOT / "host.json", folder)
    return folder


def send(folder, entity, id, *options, **body):
    sent = run(folder, "send", entity, "--id", id, "--wait", "150", *options, body={"reader": "ann", **body})
    return [result["outcome"] for result in sent["copies"][0]]


def documents(folder):
    return sorted(each["id"] for each in run(folder, "documents", "list", "loans")["documents"])


def dead_letters(folder):
    return json.dumps(run(folder, "dead-letters", "list")).count('"no-book"') > 0


def kill(dev):
    processes = [psutil.Process(dev.process.pid), *psutil.Process(dev.process.pid).children(recursive=True)]
    for number in (signal.SIGSTOP, signal.SIGKILL):
        for process in processes:
            with suppress(psutil.NoSuchProcess):
                process.send_signal(number)


def test_nothing_is_lost_until_dev_is_started_empty(folder):
    with running_dev(folder) as dev:
        assert "Continuing" not in dev.until("Ready")
        send(folder, "borrowed", "no-book")
        send(folder, "borrowed", "1", book="emma")
        send(folder, "visits", "2", "--partition-key", "ann", day="monday")

    (folder / "local.settings.json").write_text(json.dumps({"Values": {"AzureWebJobs.job.Disabled": "true"}}))
    with running_dev(folder) as dev:
        assert "Continuing with the data in" in dev.until("Ready")
        assert send(folder, "borrowed", "1", "--bypass-detection", book="emma") == ["duplicate"]
        run(folder, "advance", "10min", "--wait", "150")
        assert "visits:" not in dev.log.read_text().partition("Ready")[2]  # The checkpoint has been kept too.
        send(folder, "borrowed", "3", book="dune")
        run(folder, "advance", "1s", "--wait", "150")
        locks = folder / ".idempotent-consumers/data/storage/__azurite_db_blob__.json"
        wait_until(lambda: '"leaseState":"leased"' in locks.read_text())
        kill(dev)

    with running_dev(folder) as dev:
        assert "Its clock has been advanced" in dev.until("Ready")
        assert send(folder, "visits", "4", "--partition-key", "ann", day="tuesday") == ["processed"]
        assert run(folder, "advance", "1h", "--wait", "150")["busy"] == []
        assert documents(folder) == [
            *("loan-dune", "loan-emma", "reminder-dune", "reminder-emma", "visit-monday", "visit-tuesday")
        ]
        assert dead_letters(folder)
        assert "another host has the lock" not in (folder / ".idempotent-consumers/host.log").read_text()

    with running_dev(folder, "--no-host") as dev:
        assert dev.process.wait(TIMEOUT_SECONDS) == 1
        assert "Core Tools cannot follow that. Pass --empty" in dev.log.read_text()

    with running_dev(folder, "--empty") as dev:
        assert "clock" not in dev.until("Ready")
        assert (documents(folder), dead_letters(folder)) == ([], False)
        assert send(folder, "visits", "2", "--partition-key", "ann", day="monday") == ["processed"]


@pytest.mark.skipif(not is_in_history(RELEASE_WITHOUT_KEPT_MESSAGES), reason="needs the repository's history")
def test_the_folder_of_a_release_that_kept_no_messages_opens(folder, tmp_path, monkeypatch):
    (release := tmp_path / "release").mkdir()
    parts = ("shared", "local", "idempotent_consumers.py", "pyproject.toml")
    command = ["git", "archive", "--output", tmp_path / "release.tar", RELEASE_WITHOUT_KEPT_MESSAGES, *parts]
    subprocess.run(command, cwd=ROOT, check=True)  # noqa: S603
    shutil.unpack_archive(tmp_path / "release.tar", release, filter="data")
    (release / "local/azurite/node_modules").symlink_to(ROOT / "local/azurite/node_modules")

    with monkeypatch.context() as patch:
        patch.setattr("tests.support.dev.ROOT", release)
        with running_dev(folder, "--data", "kept") as dev:
            dev.until("Ready")
            send(folder, "borrowed", "1", book="emma")
            send(folder, "visits", "2", "--partition-key", "ann", day="monday")
    assert not (folder / "kept/event_hubs.sqlite").exists()

    with running_dev(folder, "--data", "kept") as dev:
        dev.until("Ready")
        assert send(folder, "borrowed", "1", book="emma") == ["duplicate"]
        assert send(folder, "visits", "3", "--partition-key", "ann", day="tuesday") == ["processed"]
        assert documents(folder) == ["loan-emma", "visit-monday", "visit-tuesday"]


def test_a_file_of_a_later_release_stops_dev(folder):
    (data := folder / "kept").mkdir()
    with closing(sqlite3.connect(data / "service_bus.sqlite")) as database:
        database.execute("PRAGMA user_version=2")

    with running_dev(folder, "--data", "kept") as dev:
        assert dev.process.wait(TIMEOUT_SECONDS) == 1
    assert "service_bus.sqlite: a later release has written it. `dev --empty`" in dev.log.read_text()


OWNED = [
    "clock",
    "cosmos.sqlite",
    "service_bus.sqlite",
    "service_bus.sqlite-wal",
    "event_hubs.sqlite",
    "event_hubs.sqlite-shm",
    "storage/__azurite_db_table__.json",
    "storage/__azurite_db_blob__.json~",
    "storage/__blobstorage__/extent",
    "storage/__queuestorage__/extent",
]
FOREIGN = ["clock.py", "cosmos.sqlite.backup", "mine.sqlite", "storage/notes.json", "storage/uploads/photo"]


def test_emptying_deletes_only_the_files_of_the_services(tmp_path):
    for name in (*OWNED, *FOREIGN):
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text("content")
    assert Data(tmp_path).is_used

    Data(tmp_path).empty()

    assert sorted(str(file.relative_to(tmp_path)) for file in tmp_path.rglob("*") if file.is_file()) == FOREIGN
    assert not Data(tmp_path).is_used


def test_a_file_that_cannot_be_opened_is_not_called_damaged(tmp_path):
    (tmp_path / "cosmos.sqlite").mkdir()

    with pytest.raises(PartFailed, match=r"cosmos\.sqlite cannot be opened"):
        Data(tmp_path).check()


def a_database(path):
    with closing(sqlite3.connect(path)) as database, database:
        database.execute("CREATE TABLE kept(value)")
        database.executemany("INSERT INTO kept VALUES (?)", [("x" * 500,)] * 100)
    return path.read_bytes()


@pytest.mark.parametrize(
    ("name", "damage"),
    [
        ("cosmos.sqlite", lambda whole: b"not a database" * 20),
        ("service_bus.sqlite", lambda whole: whole[: len(whole) // 2]),
        ("event_hubs.sqlite", lambda whole: whole[:-4096] + bytes(4096)),
        ("storage/__azurite_db_table__.json", lambda _: b'{"collections": ['),
        ("storage/__azurite_db_queue__.json", lambda _: b"\xff\xff\xff\xff\xff"),
        ("clock", lambda _: b""),
        *[("clock", lambda _, seconds=seconds: struct.pack("<d", seconds)) for seconds in (-1, 1e12, float("nan"))],
    ],
)
def test_a_damaged_file_is_named_and_left_as_it_is(tmp_path, name, damage):
    content = damage(a_database(tmp_path / "whole.sqlite"))
    (tmp_path / "storage").mkdir()
    (tmp_path / name).write_bytes(content)

    with pytest.raises(PartFailed, match=f"{name} is damaged: .*`dev --empty`"):
        Data(tmp_path).check()
    assert (tmp_path / name).read_bytes() == content
