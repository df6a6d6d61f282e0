"""Tests that every command and console action survives a Cosmos DB that throttles, and names a lasting problem."""

import asyncio
import json
import re
import shlex
from collections import Counter
from contextlib import aclosing
from datetime import UTC, datetime, timedelta
from importlib import import_module
from pathlib import Path
from unittest.mock import patch

import pytest
from aiohttp import web

from local.cosmos.faults import Fault, When
from shared.app import Runtime, Service
from shared.cli.group import COMMANDS
from shared.cli.terminal.invocation import ExitCode
from shared.console.pending_operations import OPERATIONS
from shared.idempotency import Create, Doubtful, TransientFailure
from shared.operations.doctor import database as database_checks
from shared.operations.doctor.checks import Verdict, run_check
from shared.operations.environment.services import Services
from shared.operations.environment.target import Target
from shared.operations.errors import InvalidRequest, ServiceUnavailable
from shared.operations.stuck_work import outbox
from shared.stores.cosmos_paging import READ_SECONDS
from tests.console.test_console_sessions import page_with
from tests.operations.conftest import hotel_for
from tests.operations.registry_app import crashed_key
from tests.operations.stuck_work.test_relist import CLAIMS
from tests.support.clock import ManualClock
from tests.support.console import console_for
from tests.support.cosmos_proxy import cosmos_proxy
from tests.support.hotel_jobs import ALL_WASHING, DUE, TIMER, rejected_step
from tests.support.hotel_states import (
    SESSION,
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
from tests.support.terminal import Terminal

APP = "tests.support.hotel:app"
JOBS_APP = "tests.operations.registry_app:app"


class FirstTries:
    """Answers the first try of each request with 429, including those for the account and the container."""

    def __init__(self):
        self.tries = Counter()
        self.commits = 0

    async def __call__(self, request, forward):
        key = request.method, request.path, request.headers.get("x-ms-activity-id"), await request.read()
        self.tries[key] += 1
        if self.tries[key] % 2:
            return web.json_response({}, status=429, headers={"x-ms-substatus": "3200", "x-ms-retry-after-ms": "1"})

        response = await forward(request.headers)
        if response.status == 200 and "x-ms-cosmos-is-batch-request" in request.headers:
            self.commits += 1
        return response


async def unlisted(hotel):
    claim = CLAIMS["charged"]
    await hotel.rooms.commit("charged", [Create(claim["id"], claim, ttl=claim["ttl"])])
    return "charged"


# A row has the state, the request, a text of its result, and the numbers of commits and of sent messages.
COMMAND_ROWS = [
    (in_doubt, "status", "in-doubt", 0, 0),
    (processed, "explain {}", "processed", 0, 0),
    (processed, "documents list rooms", "total", 0, 0),
    (processed, "documents get rooms 1 total", '"nights": 1', 0, 0),
    (processed, "documents put rooms document.json", "1 created", 1, 0),
    (dead_letter, "dead-letters show {}", "resubmit", 0, 0),
    (dead_letter, "dead-letters resubmit {} --why Test", "1 resubmitted", 0, 1),
    (dead_letter, "dead-letters discard {} --why Test", "1 discarded", 0, 0),
    (parked, "parked show {}", "resubmit", 0, 0),
    (parked, "parked resubmit {} --why Test", "1 resubmitted", 1, 0),
    (parked, "parked discard {} --why Test", "1 discarded", 0, 0),
    (blocked, "sessions list", SESSION, 0, 0),
    (blocked, "sessions repair {} --why Test", "3 resubmitted. The session is open.", 0, 0),
    (blocked, "sessions unblock {} --why Test", "no longer awaited", 1, 0),
    (in_doubt, "effects list", "in-doubt", 0, 0),
    (in_doubt, "effects resolve {} charge --not-done --why Test", "resolved", 1, 0),
    (unaccounted, "effects lift {} --why Test", "allowed to run again", 1, 0),
    (unaccounted, "effects close {} --why Test", "closed", 1, 0),
    (unlisted, "effects relist --why Test", "charged", 1, 0),
    (refused, "outbox list", "NotAllowed", 0, 0),
    (refused, "outbox show {}", "NotAllowed", 0, 0),
    (refused, "outbox give-up {} --why Test", "parked", 1, 0),
    (given_up, "outbox send {} --why Test", "queued", 1, 0),
    (given_up, "outbox discard {} --why Test", "discarded", 1, 0),
    (processed, "outbox export bookings lost.jsonl --since 2026-01-01T00:00:00Z", "Wrote 0 messages", 0, 0),
    # Only an id that the audit trail lacks is looked up in the database.
    (given_up, "audit list other --json", '"actions": []', 0, 0),
    (given_up, "audit show other", "no original of other", 0, 0),
    (processed, "replay bookings messages.jsonl", '"processed": 1', 1, 0),
    (processed, "doctor", "ok   container rooms: batches are atomic", 3, 0),
]
CONSOLE_ROWS = [
    (in_doubt, "GET /", "in-doubt", 0, 0),
    (processed, "GET /history?id={}", "processed", 0, 0),
    (processed, "GET /documents/one?container=rooms&partition=1&id=total", "nights", 0, 0),
    (processed, "POST /documents?container=rooms", "price", 1, 0),
    (dead_letter, "POST /dead-letters/resubmit", "1 resubmitted", 0, 1),
    (dead_letter, "POST /dead-letters/discard", "1 discarded", 0, 0),
    (parked, "POST /parked/resubmit", "1 resubmitted", 1, 0),
    (parked, "POST /parked/discard", "1 discarded", 0, 0),
    (blocked, "POST /sessions/repair", "3 resubmitted. The session is open.", 0, 0),
    (blocked, "POST /sessions/unblock", "1 no longer awaited", 1, 0),
    (in_doubt, "POST /effects/resolve", "1 resolved", 1, 0),
    (unaccounted, "POST /effects/lift", "1 allowed to run again", 1, 0),
    (unaccounted, "POST /effects/close", "1 closed", 1, 0),
    (refused, "POST /outbox/give-up", "1 parked", 1, 0),
    (given_up, "POST /outbox/send", "1 queued", 1, 0),
    (given_up, "POST /outbox/discard", "1 discarded", 1, 0),
]
ROWS = COMMAND_ROWS + CONSOLE_ROWS
# These rows use `JOBS_APP`, which has a `once` function and a timer with `for_each=`.
JOB_ROWS = [
    (crashed_key, f"effects release {ALL_WASHING} --why Test", "resolved as not done", 1, 0),
    (rejected_step, "timers list", "1 rejected", 0, 0),
    (rejected_step, f"timers skip {TIMER} --until {DUE} --partition {{}} --why Test", "was given up", 1, 0),
    (rejected_step, f"timers retry {TIMER} --why Test", "was queued to run", 1, 0),
    (rejected_step, "GET /timers", "1 rejected", 0, 0),
    (rejected_step, "POST /timers/skip", "Given up: 1 ", 1, 0),
    (rejected_step, "POST /timers/retry", "Queued to run: 1 ", 1, 0),
]
WITHOUT_COSMOS = {"init", "dev", "advance", "send", "topology", "dead-letters list", "parked list", "completion"}
DOCUMENT = json.dumps({"id": "price", "room": "1"})


@pytest.fixture
def files(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("document.json").write_text(DOCUMENT)
    Path("messages.jsonl").write_text(
        "\n".join(json.dumps(dated({"messageId": id, "body": {"room": "1"}})) for id in "mn")
    )


async def run_command(app, settings, line):
    ran = await Terminal(Path.cwd(), settings, app)(*shlex.split(line))
    assert ran.code != ExitCode.UNAVAILABLE, ran
    if "--why" in line:
        assert ran.code == ExitCode.OK, ran
    return ran.out + ran.err


async def use_console(app, settings, line, name):
    method, path = line.split()
    services = Services.of(app, Target("the test", settings))
    async with aclosing(services.runtime), console_for(services) as console:
        if method == "GET":
            return await console.get(path)
        if path.startswith("/documents"):
            return await console.post(path, documents=DOCUMENT)

        if path.startswith("/timers"):
            preview = await console.post(path, name=TIMER, partition=name, until=DUE)
        else:
            preview = await console.post(path, name=name, effect="charge", answer="not-done")
        await console.confirm(preview)
        return await page_with("Result:", console, preview)


@pytest.mark.parametrize("row", ROWS, ids=[row[1] for row in ROWS])
async def test_the_result_is_the_same_if_the_first_try_of_each_request_is_throttled(hotel, files, monkeypatch, row):
    monkeypatch.setattr(outbox, "_LATE_AFTER", timedelta(minutes=-1))
    await check_throttled(hotel, APP, row)


@pytest.mark.parametrize("row", JOB_ROWS, ids=[row[1] for row in JOB_ROWS])
async def test_the_result_for_a_timer_or_once_function_is_the_same_too(azurite, tmp_path, files, row):
    async with hotel_for(JOBS_APP, azurite, tmp_path) as hotel:
        await check_throttled(hotel, JOBS_APP, row)


async def check_throttled(hotel, app, row):
    prepare, line, result, commits, sent = row
    name = await prepare(hotel)
    database = FirstTries()

    async with cosmos_proxy(hotel.cosmos, database) as connection, asyncio.TaskGroup() as worker:
        settings = hotel.cli.settings | {"CosmosConnection": connection}
        if "repair" in line:
            worker.create_task(work(hotel, 3))
        if line.startswith(("GET", "POST")):
            output = await use_console(hotel.services.app, settings, line.format(name), name)
        else:
            output = await run_command(app, settings, line.format(name))

    assert result.lower() in output.lower(), output
    assert not re.search("Cosmos DB (is|did)|status 429", output)
    assert database.commits == commits
    assert hotel.counts("bookings")[0] + hotel.counts("stays")[0] == sent
    assert database.tries, "The row does not use Cosmos DB."


def test_every_command_and_console_action_has_a_row():
    required = {f"POST /{path}" for path in OPERATIONS}
    for name in COMMANDS.keys() - {"console"}:
        command = import_module(f"shared.cli.{name.replace('-', '_')}").command
        required |= {f"{name} {subcommand}" for subcommand in getattr(command, "commands", ())} or {name}

    covered = {" ".join(row[1].split()[:words]) for row in ROWS + JOB_ROWS for words in (1, 2)}
    assert required - covered == WITHOUT_COSMOS


@pytest.fixture
async def clock(hotel):
    """Connect, and replace the clock by which throttled requests wait."""
    await hotel.rooms.read("1", "total")
    hotel.cosmos.requests.clear()
    clock = hotel.services._cosmos_throttling.clock = ManualClock()
    return clock


CALLS = {
    "read": lambda store: store.read("1", "total"),
    "query": lambda store: store.find("1", {}, limit=1),
    "commit": lambda store: store.commit("1", [Create("total", {})]),
}


@pytest.mark.parametrize("call", CALLS)
@pytest.mark.parametrize(
    ("fault", "words"),
    [
        ({"status": 429, "retry_after_ms": 1}, "throttling"),
        ({"status": 429, "retry_after_ms": 6000}, "throttling"),
        ({"status": 410, "substatus": 1007}, "split or moved"),
        ({"status": 410, "substatus": 1002}, "split or moved"),
    ],
)
async def test_a_lasting_problem_is_named_without_blaming_the_connection(hotel, clock, call, fault, words):
    hotel.cosmos.faults.add(Fault(**fault, times=None))
    started = clock.monotonic()

    with pytest.raises(ServiceUnavailable, match=words) as raised:
        async with hotel.services.calling(Service.COSMOS):
            await CALLS[call](hotel.rooms)

    assert "Check" not in str(raised.value)
    assert clock.monotonic() - started < READ_SECONDS


async def test_a_query_that_meets_a_split_in_each_try_names_it(hotel, clock):
    hotel.cosmos.faults.add(Fault(operation="Query", status=410, substatus=1002, every=2, times=None))
    await CALLS["query"](hotel.rooms)

    with pytest.raises(ServiceUnavailable, match=r"still splitting \(status 410\). Try again later"):
        await hotel.services.queries("rooms").by_id(["total"])


@pytest.mark.parametrize(("seconds_later", "words"), [(0, "throttling"), (60, "network access")])
async def test_only_recent_throttling_explains_a_timeout(hotel, clock, seconds_later, words):
    hotel.cosmos.faults.add(Fault(status=429, retry_after_ms=1000))
    await hotel.rooms.read("1", "total")
    await clock.sleep(seconds_later)

    with pytest.raises(ServiceUnavailable, match=words):
        async with hotel.services.calling(Service.COSMOS, timeout=0):
            await asyncio.Event().wait()


async def test_a_refusal_by_the_firewall_keeps_its_advice(hotel, clock):
    hotel.cosmos.faults.add(Fault(status=429))
    hotel.cosmos.faults.add(Fault(status=403, times=None))

    with pytest.raises(InvalidRequest, match=r"denied access\. Check the CosmosConnection setting"):
        await hotel.services.queries("rooms").by_id(["total"])


async def test_a_batch_with_a_throttled_operation_is_repeated(hotel, clock):
    hotel.cosmos.faults.add(Fault(status=429, operation_index=0))

    await CALLS["commit"](hotel.rooms)

    assert [entry.status for entry in hotel.cosmos.requests.entries(operation="Batch")] == [207, 200]


@pytest.mark.parametrize("status", [408, 500])
async def test_a_commit_that_may_have_been_executed_is_not_repeated(hotel, clock, status):
    hotel.cosmos.faults.add(Fault(operation="Batch", status=status, when=When.AFTER))

    with pytest.raises(Doubtful):
        await CALLS["commit"](hotel.rooms)

    assert len(hotel.cosmos.requests.entries(operation="Batch")) == 1


async def test_a_throttled_commit_waits_for_the_requested_delay(hotel, clock):
    hotel.cosmos.faults.add(Fault(operation="Batch", status=429, retry_after_ms=700))

    await CALLS["commit"](hotel.rooms)

    assert clock.slept == [0.7]


async def test_doctor_does_not_take_the_wait_for_a_commit_for_clock_skew(hotel):
    [check] = [check for check in database_checks.checks(hotel.services) if "clocks" in check.what]
    now = datetime.now(UTC)

    with patch.object(database_checks, "datetime") as times:
        times.now.side_effect = [now - timedelta(hours=1), now + timedelta(hours=1)]
        assert (await run_check(hotel.services, check)).verdict is Verdict.OK


async def test_a_worker_leaves_a_throttled_request_to_its_consumer(hotel):
    hotel.cosmos.faults.add(Fault(operation="Batch", status=429, retry_after_ms=1))

    async with aclosing(Runtime(hotel.services.app, hotel.cli.settings)) as worker:
        with pytest.raises(TransientFailure, match="throttling"):
            await CALLS["commit"](worker.stores["rooms"])
