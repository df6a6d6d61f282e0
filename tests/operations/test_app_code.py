"""The app's own functions cannot damage a command's output, or make it blame a healthy service."""

import asyncio
import json
import re
import shlex
import shutil
import sys
from dataclasses import dataclass
from datetime import timedelta
from importlib import import_module
from pathlib import Path

import pytest
from azure.servicebus import ServiceBusMessage

from local.monitor import Monitor
from shared.cli.group import COMMANDS
from shared.operations.audit import trail
from shared.operations.environment import app_code, insights
from shared.operations.stuck_work import outbox
from tests.operations.registry_app import DOWN, FAST, SLOW, crashed_key, registry
from tests.support.console import console_for
from tests.support.hotel import booking
from tests.support.hotel_failures import leases_ended  # noqa: F401
from tests.support.hotel_jobs import ALL_WASHING, DUE, TIMER, rejected_step
from tests.support.hotel_states import (
    blocked,
    dead_letter,
    given_up,
    in_doubt,
    parked,
    processed,
    refused,
    unaccounted,
    work,
)
from tests.support.replay_entries import dated
from tests.support.terminal import WHY, run_in

APP = "tests.operations.registry_app:app"
ROOT = Path(__file__).parents[2]
FUNCTION_APP = """
import logging, sys

from tests.operations.registry_app import app

print("Importing the app.")
logger = logging.getLogger("idempotency")
logger.addHandler(logging.StreamHandler(sys.stdout))
logger.setLevel(logging.INFO)
logger.info("Logging to standard output.")
"""
BLAME = re.compile("did not respond in time|is unavailable|no response|denied access")
LEFT_OUT = "may be left out, because its code failed slowly"
ROOMS = ["acme", "birch", "cedar", "douglas"]


async def discarded(hotel):
    name = await dead_letter(hotel)
    await hotel.cli.json("dead-letters", "discard", name, *WHY)
    return "m"


async def uncommitted(hotel):
    await unaccounted(hotel)
    await dead_letter(hotel)
    await hotel.cli.json("effects", "lift", "m", *WHY)
    return "m"


@dataclass(frozen=True)
class Row:
    prepare: object
    line: str
    """`{}` stands for the name that `prepare` returns."""
    reads_failed_messages: bool = False
    lists_partitions: bool = False
    """Whether the command opens enough messages to give up their partitions, and must then say so."""
    always_prints_json: bool = False
    app_output: tuple[str, ...] = ()
    """What the app prints or logs after its import."""


def reading(prepare, line, *, lists_partitions=True):
    return Row(prepare, line, True, lists_partitions)


ROWS = [
    Row(processed, "init --no-infra --source https://example.invalid/library.whl"),
    Row(processed, "send bookings document.json --wait 0"),
    Row(processed, "topology"),
    reading(uncommitted, "status"),
    reading(dead_letter, "explain m"),
    Row(processed, "documents list rooms"),
    Row(processed, "documents get rooms 1 total", always_prints_json=True),
    Row(processed, "documents put rooms document.json"),
    reading(dead_letter, "dead-letters list"),
    reading(dead_letter, "dead-letters show m"),
    reading(dead_letter, "dead-letters resubmit --all --why Test"),
    reading(dead_letter, "dead-letters discard --all --why Test"),
    reading(parked, "parked list"),
    reading(parked, "parked show m"),
    reading(parked, "parked resubmit --all --why Test"),
    reading(parked, "parked discard --all --why Test"),
    reading(blocked, "sessions list"),
    reading(blocked, "sessions repair {} --why Test", lists_partitions=False),
    reading(blocked, "sessions unblock m0 --why Test"),
    reading(uncommitted, "effects list"),
    reading(in_doubt, "effects resolve {} charge --not-done --why Test"),
    reading(unaccounted, "effects lift {} --why Test"),
    reading(unaccounted, "effects close {} --why Test"),
    reading(crashed_key, f"effects release {ALL_WASHING} --why Test", lists_partitions=False),
    Row(processed, "effects relist --why Test"),
    Row(rejected_step, "timers list"),
    Row(rejected_step, f"timers skip {TIMER} --until {DUE} --why Test"),
    Row(rejected_step, f"timers retry {TIMER} --why Test"),
    Row(refused, "outbox list"),
    Row(refused, "outbox show {}"),
    Row(refused, "outbox give-up {} --why Test"),
    Row(given_up, "outbox send {} --why Test"),
    Row(given_up, "outbox discard {} --why Test"),
    Row(processed, "outbox export bookings lost.jsonl --since 2026-01-01T00:00:00Z"),
    reading(discarded, "audit list other"),
    reading(discarded, "audit show {}", lists_partitions=False),
    Row(
        processed,
        "replay bookings messages.jsonl --why Test",
        always_prints_json=True,
        app_output=("Asking the registry.", "Booking the room.", "Replayed bookings"),
    ),
    reading(dead_letter, "doctor", lists_partitions=False),
    Row(processed, "completion bash"),
]
CASES = [(row, FAST) for row in ROWS]
CASES += [(row, state) for row in ROWS if row.reads_failed_messages for state in (SLOW, DOWN)]


def test_every_command_has_a_row():
    required = set()
    for name in COMMANDS.keys() - {"dev", "advance", "console"}:
        command = import_module(f"shared.cli.{name.replace('-', '_')}").command
        required |= {f"{name} {subcommand}" for subcommand in getattr(command, "commands", ())} or {name}

    assert required <= {" ".join(row.line.split()[:words]) for row in ROWS for words in (1, 2)}


@pytest.fixture
async def command(hotel, tmp_path, monkeypatch):
    """Provide a function that imports the app and runs a command, while the registry is in the given state."""
    folder = tmp_path / "app"
    folder.mkdir()
    shutil.copy(ROOT / "host.json", folder)
    (folder / "function_app.py").write_text(FUNCTION_APP)
    (folder / "document.json").write_text(json.dumps({"id": "price", "room": "1"}))
    (folder / "messages.jsonl").write_text(json.dumps(dated({"messageId": "n", "body": {"room": "1"}})))

    monkeypatch.setattr(outbox, "_LATE_AFTER", timedelta(minutes=-1))
    monkeypatch.setattr(trail, "export_to", lambda *_, **__: None)  # It would outlive the test.
    monkeypatch.setattr(app_code, "monotonic", lambda: asyncio.get_running_loop().time())

    async def run(line, state, options=("--json",)):
        registry.calls.clear()
        with monkeypatch.context() as patch:
            patch.setattr(registry, "state", state)
            return await asyncio.to_thread(run_in, folder, *options, *shlex.split(line), settings=settings)

    async with Monitor.serving(directory=tmp_path) as monitor:
        settings = hotel.cli.settings | {"APPLICATIONINSIGHTS_CONNECTION_STRING": monitor.connection_string}
        yield run


async def fail(hotel, consumer, rooms=ROOMS):
    if consumer == "portal":
        for number, room in enumerate(rooms):
            await hotel.park(booking(room), f"event-{number}")
    else:
        messages = [ServiceBusMessage(booking(room), message_id=f"m-{n}") for n, room in enumerate(rooms)]
        await hotel.dead_letter(*messages, queue=consumer)


@pytest.mark.parametrize(("row", "state"), CASES, ids=[f"{row.line}, {state}" for row, state in CASES])
@pytest.mark.usefixtures("leases_ended")
async def test_a_command_prints_one_json_document_and_blames_no_service(hotel, command, row, state):
    for consumer in ("agency", "portal") if row.reads_failed_messages else ():
        await fail(hotel, consumer)
    name = await row.prepare(hotel)

    async with asyncio.TaskGroup() as worker:
        if "repair" in row.line and state != DOWN:
            worker.create_task(work(hotel, 3))
        ran = await command(row.line.format(shlex.quote(name)), state)

    assert "error" not in ran.json
    assert isinstance(ran.json["warnings"], list)
    assert not BLAME.search(ran.out), ran.out
    assert ("Importing the app." in ran.err) == ("completion" not in row.line)
    assert (LEFT_OUT in ran.out) == (state == DOWN and row.lists_partitions)


@pytest.mark.parametrize("row", [row for row in ROWS if row.always_prints_json], ids=lambda row: row.line)
async def test_a_command_that_always_prints_json_prints_nothing_else(hotel, command, row):
    await row.prepare(hotel)

    ran = await command(row.line, FAST, options=())

    assert ran.code == 0
    assert isinstance(ran.json, dict)
    for text in ("Importing the app.", "Logging to standard output.", *row.app_output):
        assert text in ran.err


async def test_a_command_that_prints_text_keeps_the_apps_output_out_of_it(command):
    ran = await command("documents list rooms", FAST, options=())

    assert ran.err.startswith("Importing the app.\nLogging to standard output.\n")
    assert ran.out == "No documents in rooms.\n"


async def test_status_does_not_blame_a_query_of_the_logs_that_outlasts_the_first_peek(hotel, command, monkeypatch):
    async def slowly(*arguments, rows=insights._rows):
        await asyncio.sleep(3)
        return await rows(*arguments)

    monkeypatch.setattr(insights, "_rows", slowly)
    monkeypatch.setattr(insights, "_TIMEOUT", 50)
    await fail(hotel, "agency")

    ran = await command("status", SLOW)

    assert not BLAME.search(ran.out), ran.out


@pytest.mark.parametrize(
    ("consumer", "state", "rooms", "shown", "calls"),
    [
        pytest.param("bookings", DOWN, ROOMS, ROOMS, 2, id="a JSON body needs no parser"),
        pytest.param("agency", DOWN, ROOMS * 5, [None] * 20, 4, id="a queue's function that is down"),
        pytest.param("portal", DOWN, ROOMS * 5, [None] * 20, 4, id="a webhook's function that is down"),
        pytest.param("agency", SLOW, ROOMS, ROOMS, 4, id="slow answers"),
        pytest.param("agency", SLOW, ["unknown"] * 3 + ROOMS, [None] * 3 + ROOMS, 10, id="slow rejections"),
        pytest.param("agency", SLOW, ["down", "acme"] * 3, [None, "acme"] * 3, 9, id="single slow failures"),
        pytest.param("agency", FAST, ["down"] * 3 + ROOMS, [None] * 3 + ROOMS, 10, id="quick failures"),
    ],
)
async def test_a_list_shows_the_partitions_that_it_can_read(hotel, command, consumer, state, rooms, shown, calls):
    await fail(hotel, consumer, rooms)

    ran = await command("parked list" if consumer == "portal" else "dead-letters list", state)

    assert [message["partitions"] for message in ran.json["messages"]] == [[room] if room else [] for room in shown]
    assert registry.calls.total() == calls
    assert [LEFT_OUT in note for note in ran.json["notes"]] == [True] * (state == DOWN)


@pytest.mark.parametrize("option", ["--dry-run", "--why Test"])
@pytest.mark.parametrize("state", [SLOW, DOWN])
@pytest.mark.parametrize(("consumer", "section"), [("agency", "dead-letters"), ("portal", "parked")])
async def test_a_discard_by_consumer_does_not_depend_on_the_partitions(
    hotel, command, consumer, section, state, option
):
    await fail(hotel, consumer)

    ran = await command(f"{section} discard --consumer {consumer} {option}", state)

    assert ran.json["counts"] == {"discarded": 4}


async def test_each_page_of_the_console_tries_the_functions_again(hotel, monkeypatch):
    await fail(hotel, "agency")
    monkeypatch.setattr(app_code, "_SLOW_SECONDS", -1)

    async with console_for(hotel.services) as console:
        with monkeypatch.context() as patch:
            patch.setattr(registry, "ask", lambda _: 1 / 0)
            assert LEFT_OUT in await console.get("/dead-letters")
        page = await console.get("/dead-letters")

    assert LEFT_OUT not in page
    assert all(room in page for room in ROOMS)


WRAPPING_APP = """
import io, sqlite3, sys

from shared.app import IdempotentApp

sys.stdout = io.TextIOWrapper(sys.stdout.buffer, encoding="utf-8")
directory = sqlite3.connect(":memory:")
app = IdempotentApp(database="hotel")

def room_of(delivery):
    print("Asking the directory.")
    return directory.execute("select 'acme'").fetchone()[0]

@app.on_queue("agency", container=app.container("rooms", partition_key="/room"), partition=room_of)
async def book(message: dict, work): ...
"""


async def test_an_app_may_wrap_standard_output_and_keep_a_connection_of_its_thread(hotel, tmp_path):
    await fail(hotel, "agency", ["acme"])
    (tmp_path / "function_app.py").write_text(WRAPPING_APP)

    async def show(name):
        words = ["-m", "shared.cli", "--json", "dead-letters", "show", name]
        environment = hotel.cli.settings | {"PYTHONPATH": str(ROOT)}
        streams = dict.fromkeys(("stdout", "stderr"), asyncio.subprocess.PIPE)
        process = await asyncio.create_subprocess_exec(sys.executable, *words, cwd=tmp_path, env=environment, **streams)
        output, _ = await process.communicate()
        return process.returncode, json.loads(output)

    code, shown = await show("agency:1")
    assert (code, shown["partition"]) == (0, "acme")

    code, shown = await show("agency:99")
    assert code == 2
    assert "agency:99 was not found" in shown["error"]
