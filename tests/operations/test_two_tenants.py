"""Acme and Birch each have an invoice 7. Whatever an operator does with Acme's, nothing of Birch's changes."""

import html
import logging
import re
import shlex
from collections.abc import Callable
from contextlib import nullcontext, suppress
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from importlib import import_module

import pytest
from aiohttp import web
from azure.servicebus import ServiceBusMessage

from local.monitor import Monitor
from shared.cli.group import COMMANDS
from shared.console.auth import Auth
from shared.console.pending_operations import OPERATIONS
from shared.console.server import site
from shared.idempotency import CommitConflict, Create, DeduplicationKey, Delivery, Replace, Retrying
from shared.operations.audit import trail
from shared.operations.environment.services import Services
from shared.operations.environment.target import Target
from shared.operations.failed_messages.model import Selection
from shared.operations.failed_messages.sources.dead_letters import DeadLetters
from shared.operations.failed_messages.sources.parked import ParkedEvents
from shared.operations.stuck_work import outbox, timers
from tests.console.test_console_sessions import page_with
from tests.operations.environment.test_exported_connections import clean_shell, select_azd_environment  # noqa: F401
from tests.operations.status.test_live import World
from tests.support.console import console_for, value_of
from tests.support.hotel import booking
from tests.support.hotel_failures import reject
from tests.support.hotel_jobs import DUE, TIMER, rejected_step
from tests.support.hotel_sessions import settle_next, working
from tests.support.hotel_states import REFUSAL
from tests.support.terminal import WHY, choices, with_reason

APP = "tests.operations.tenants_app:app"
KEY = DeduplicationKey("bookings", "bookings", (7,)).digest
MESSAGE_IDS = {"acme": "first", "birch": "second"}
SESSION_IDS = {"acme": "north", "birch": "south"}


@pytest.fixture(autouse=True)
def _at_once(monkeypatch):
    monkeypatch.setattr(outbox, "_LATE_AFTER", timedelta(minutes=-1))


def invoice(tenant, **fields):
    return booking(tenant, number=7, **fields)


async def deliver(hotel, tenant, consumer="bookings", **fields):
    options = {
        "bookings": {},
        "stays": {"session_id": SESSION_IDS[tenant]},
        "portal": {"source": "/portal", "meaning": ("booked", "")},
    }
    await hotel.deliver(invoice(tenant, **fields), MESSAGE_IDS[tenant], consumer, **options[consumer])


async def finish(hotel, row):
    """Deliver Acme's invoice again. It is processed, unless its repair has given it up."""
    fault = {in_doubt: "Uncertain", unaccounted: "Unaccounted", blocked: "Refused"}.get(row.fail, "")
    await deliver(hotel, "acme", row.consumer, fault=fault)


async def fix(hotel, tenant):
    with suppress(CommitConflict):
        await hotel.rooms.commit(tenant, [Create("fixed", {})])


# Each of these functions makes a tenant's invoice fail, and returns the name that the commands print for it.


async def dead_letter(hotel, tenant, fault="Refused"):
    return await reject(hotel, invoice(tenant, fault=fault), MESSAGE_IDS[tenant])


async def parked(hotel, tenant):
    return await hotel.park(invoice(tenant), MESSAGE_IDS[tenant])


async def blocked(hotel, tenant):
    bus, session = hotel.services.service_bus(), SESSION_IDS[tenant]
    message = ServiceBusMessage(invoice(tenant, fault="Refused"), message_id=MESSAGE_IDS[tenant], session_id=session)
    async with bus.get_queue_sender("stays") as sender, bus.get_queue_receiver("stays", session_id=session) as receiver:
        await sender.send_messages(message)
        while hotel.counts("stays")[0]:
            await settle_next(hotel.services.consumers["stays"].consumer, receiver)
    return f"stays:{tenant}"


async def in_doubt(hotel, tenant):
    await dead_letter(hotel, tenant, "Uncertain")
    return f"{KEY}:{tenant}"


async def unaccounted(hotel, tenant):
    await dead_letter(hotel, tenant, "Unaccounted")
    return f"{KEY}:{tenant}"


async def refused(hotel, tenant):
    await deliver(hotel, tenant, confirm=True)
    [late] = [item for item in await outbox.find(hotel.services) if item.partition == tenant]
    document = await hotel.rooms.read(tenant, late.stored.id)
    await hotel.rooms.commit(tenant, [Replace(document.id, {**document.body, "refused": REFUSAL}, document.etag)])
    return late.name


async def given_up(hotel, tenant):
    name = await refused(hotel, tenant)
    await hotel.cli.json("outbox", "give-up", name, *WHY)
    return name


async def discarded(hotel, tenant):
    name = await dead_letter(hotel, tenant)
    await hotel.cli.json("dead-letters", "discard", name, *WHY)
    return name


async def stored(hotel, tenant):
    await deliver(hotel, tenant)
    return tenant


@dataclass(frozen=True)
class Row:
    fail: Callable
    request: str
    """A command, or the method and path of a console action. `{}` stands for the name."""
    result: str
    takes_ids: bool = True
    """Whether the message's id and its identity select the item too."""

    @property
    def consumer(self):
        return {parked: "portal", blocked: "stays"}.get(self.fail, "bookings")

    @property
    def changes(self):
        return "--why" in self.request or self.request.startswith("POST")

    @property
    def selects_one(self):
        return self.changes or bool(re.search("show|/one", self.request))


ROWS = [
    Row(dead_letter, "explain {}", "dead-lettered"),
    Row(dead_letter, "dead-letters list {}", "Refused"),
    Row(dead_letter, "dead-letters show {}", "Refused"),
    Row(dead_letter, "dead-letters resubmit {} --why Test", "1 resubmitted"),
    Row(dead_letter, "dead-letters discard {} --why Test", "1 discarded"),
    Row(parked, "parked list {}", "Refused"),
    Row(parked, "parked show {}", "Refused"),
    Row(parked, "parked resubmit {} --why Test", "1 resubmitted"),
    Row(parked, "parked discard {} --why Test", "1 discarded"),
    Row(blocked, "sessions repair {} --why Test", "1 resubmitted. The session is open."),
    Row(blocked, "sessions unblock {} --why Test", "no longer awaited"),
    Row(in_doubt, "effects resolve {} charge --not-done --why Test", "resolved as not done"),
    Row(unaccounted, "effects lift {} --why Test", "allowed to run again"),
    Row(unaccounted, "effects close {} --why Test", "closed"),
    Row(refused, "outbox show {}", "NotAllowed", takes_ids=False),
    Row(refused, "outbox give-up {} --why Test", "parked", takes_ids=False),
    Row(given_up, "outbox send {} --why Test", "queued", takes_ids=False),
    Row(given_up, "outbox discard {} --why Test", "discarded", takes_ids=False),
    Row(rejected_step, f"timers skip {TIMER} --until {DUE} --partition {{}} --why Test", "given up", takes_ids=False),
    Row(rejected_step, f"timers retry {TIMER} --partition {{}} --why Test", "queued to run", takes_ids=False),
    Row(discarded, "audit list {}", "Discarded"),
    Row(discarded, "audit show {}", "Discarded"),
    Row(stored, "documents list rooms {}", "total", takes_ids=False),
    Row(stored, "documents get rooms {} total", "nights", takes_ids=False),
    Row(dead_letter, "GET /history?id={}", "dead-lettered"),
    Row(dead_letter, "GET /dead-letters?message_id={}", "Refused"),
    Row(dead_letter, "GET /dead-letters/one?name={}", "Refused"),
    Row(parked, "GET /parked?message_id={}", "Refused"),
    Row(parked, "GET /parked/one?name={}", "Refused"),
    Row(rejected_step, "GET /timers?partition={}", "Refused: No.", takes_ids=False),
    Row(discarded, "GET /audit?id={}", "Discarded"),
    Row(stored, "GET /documents?container=rooms&partition={}", "total", takes_ids=False),
    Row(stored, "GET /documents/one?container=rooms&partition={}&id=total", "nights", takes_ids=False),
    Row(dead_letter, "POST /dead-letters/resubmit", "1 resubmitted", takes_ids=False),
    Row(dead_letter, "POST /dead-letters/discard", "1 discarded", takes_ids=False),
    Row(parked, "POST /parked/resubmit", "1 resubmitted", takes_ids=False),
    Row(parked, "POST /parked/discard", "1 discarded", takes_ids=False),
    Row(blocked, "POST /sessions/repair", "1 resubmitted. The session is open."),
    Row(blocked, "POST /sessions/unblock", "1 no longer awaited"),
    Row(in_doubt, "POST /effects/resolve", "1 resolved"),
    Row(unaccounted, "POST /effects/lift", "1 allowed to run again"),
    Row(unaccounted, "POST /effects/close", "1 closed"),
    Row(refused, "POST /outbox/give-up", "1 parked", takes_ids=False),
    Row(given_up, "POST /outbox/send", "1 queued", takes_ids=False),
    Row(given_up, "POST /outbox/discard", "1 discarded", takes_ids=False),
    Row(rejected_step, "POST /timers/skip", "Given up: 1 ", takes_ids=False),
    Row(rejected_step, "POST /timers/retry", "Queued to run: 1 ", takes_ids=False),
]
SELECT_NO_STORED_ITEM = {
    *("init", "dev", "advance", "send", "replay", "topology", "doctor", "completion", "console", "status"),
    "documents put",
    *("effects list", "effects relist", "sessions list", "outbox list", "outbox export", "timers list"),
    *("GET /", "GET /queued", "GET /effects", "GET /sessions", "GET /outbox", "GET /style.css", "POST /documents"),
}
SELECT_BY_TIME = {"effects release"}
"""This takes only a `once` function and a time, and frees keys, which belong to no tenant's partition."""
CONTINUE_ANOTHER_PAGE = {"GET /do", "POST /do", "POST /dead-letters/one", "POST /parked/one", "GET /audit/original"}


def console_requests():
    """Return the method and path of each route, with each alternative that its pattern has."""
    requests = {f"POST /{path}" for path in OPERATIONS}
    services = Services.of(import_module(APP.partition(":")[0]).app, Target("the test", {}))
    for route in site(services, Auth(root="")).router.routes():
        if route.method == "HEAD":
            continue
        paths = [route.resource.canonical]
        if isinstance(route.resource, web.DynamicResource):
            for name, values in re.findall(r"\(\?P<(\w+)>([^)]+)\)", route.resource.get_info()["pattern"].pattern):
                paths = [path.replace(f"{{{name}}}", value) for path in paths for value in values.split("|")]
        requests |= {f"{route.method} {path}" for path in paths if "[" not in path}  # `OPERATIONS` has the others.
    return requests


def test_every_command_and_console_action_has_a_row():
    required = console_requests()
    for name in COMMANDS:
        command = import_module(f"shared.cli.{name.replace('-', '_')}").command
        required |= {f"{name} {subcommand}" for subcommand in getattr(command, "commands", ())} or {name}

    covered = {" ".join(re.split("[ ?]", row.request)[:words]) for row in ROWS for words in (1, 2)}
    assert required - covered == SELECT_NO_STORED_ITEM | SELECT_BY_TIME | CONTINUE_ANOTHER_PAGE


async def everything_of(hotel, tenant):
    documents = {found.id: found.body["_etag"] for found in await _all_documents(hotel) if found.partition == tenant}
    failed = []
    for source in (DeadLetters(hotel.services), ParkedEvents(hotel.services)):
        failed += await source.find(Selection(message_id=MESSAGE_IDS[tenant], settled=True))
    progress = await timers.read(hotel.services, TIMER)
    return documents, failed, progress.steps(tenant) if progress else []


async def _all_documents(hotel):
    return await hotel.services.queries("rooms").with_prefix("", 1_000)


async def request(hotel, console, row, name, *, previews=False):
    """Return what the operator sees."""
    if not row.request.startswith(("GET", "POST")):
        ran = await hotel.cli(*shlex.split(row.request.format(name)), *["--dry-run"] * (previews and row.changes))
        return ran.out + ran.err

    method, path = row.request.format(name).split()
    origin = {"Origin": str(console.client.make_url("/").origin())}
    form = {"token": console.auth.form_token, "name": name, "effect": "charge", "answer": "not-done"}
    if path.startswith("/timers"):
        form |= {"name": TIMER, "partition": name, "until": DUE}
    response = await console.client.request(
        method, console.auth.root + path, data=form if method == "POST" else None, headers=origin
    )
    page = await response.text()
    if 'name="plan"' in page and not previews:
        await console.confirm(page)
        page = await page_with("Result:", console, page)
    return html.unescape(page)


@pytest.mark.parametrize("other", ["processed", "failed", "absent"])
@pytest.mark.parametrize("row", ROWS, ids=[row.request for row in ROWS])
async def test_a_request_for_one_tenant_changes_nothing_of_the_other(hotel, row, other):
    if other == "failed":
        await row.fail(hotel, "birch")
    elif other == "processed":
        await deliver(hotel, "birch", row.consumer)
    name = await row.fail(hotel, "acme")
    await fix(hotel, "acme")
    before = await everything_of(hotel, "birch")
    assert any(before) == (other != "absent") or row.fail is discarded

    async with console_for(hotel.services) as console:
        if row.takes_ids:
            by_identity = await request(hotel, console, row, "7", previews=True)
            is_ambiguous = other == "failed" and row.selects_one
            assert ("7 is ambiguous. Use one of" in by_identity) == is_ambiguous, by_identity
            if not is_ambiguous:
                assert "acme" in by_identity
                assert other != "failed" or "birch" in by_identity

        async with working(hotel, "stays", sessions=["north"]) if "repair" in row.request else nullcontext():
            shown = await request(hotel, console, row, name)
        assert row.result in shown
        assert "acme" in shown
        assert "birch" not in shown or re.search("explain|history", row.request), shown

        # Once Acme's invoice has been processed, Birch's is the only one that needs a repair.
        if row.changes:
            await finish(hotel, row)
        for again in (name, MESSAGE_IDS["acme"]) if row.takes_ids else (name,):
            shown = await request(hotel, console, row, again)
            assert "birch" not in shown or re.search("explain|history", row.request), shown

    assert await everything_of(hotel, "birch") == before


async def test_each_row_of_a_history_names_its_partition(hotel):
    await deliver(hotel, "acme", confirm=True)
    await in_doubt(hotel, "birch")
    await hotel.cli.json("effects", "resolve", KEY, "charge", "--not-done", *WHY)

    events = (await hotel.cli.json("explain", "acme"))["events"]
    assert sorted((event["partition"], event["what"]) for event in events) == [
        ("acme", "processed"),
        ("acme", "published"),
        ("birch", "dead-lettered"),
        ("birch", "resolve"),
    ]
    rows = [line for line in (await hotel.cli("explain", "second")).out.splitlines() if "  bookings  " in line]
    assert {tuple(re.split("  +", line)[2:4]) for line in rows} >= {("acme", "processed"), ("birch", "dead-lettered")}


async def test_status_files_a_dead_letter_only_under_its_own_tenants_call(hotel):
    await in_doubt(hotel, "acme")
    await dead_letter(hotel, "birch", "Declined")

    call, letter = (await hotel.cli.json("status", code=1))["groups"]

    assert [group["reason"] for group in (call, *call["related"], letter)] == ["in-doubt call", "Uncertain", "Refused"]
    resolving = choices(call["next_step"])[-1]["arguments"]
    assert (await hotel.cli.json(*with_reason(resolving)))["partition"] == "acme"


async def test_a_call_keeps_its_released_names(hotel):
    await in_doubt(hotel, "acme")
    assert [item["name"] for item in (await hotel.cli.json("effects", "list", code=1))["items"]] == [KEY]
    async with console_for(hotel.services) as console:
        forms = re.findall('name="name" value="([^"]*)"', await console.get("/effects"))
    assert set(forms) == {f"{KEY}:acme"}

    assert (await hotel.cli.json("effects", "resolve", KEY, "charge", "--not-done", *WHY))["name"] == KEY
    assert [action["subject"] for action in (await hotel.cli.json("audit", "list"))["actions"]] == [KEY]


@pytest.fixture(params=["current", "0.10.0"])
def audit_rows(request, monkeypatch):
    """Version 0.10.0 wrote the same rows, but without the partitions."""
    write_row = Services.write_row

    async def without_partitions(services, table, row):
        await write_row(services, table, {name: value for name, value in row.items() if name != "Partitions"})

    if request.param != "current":
        monkeypatch.setattr(Services, "write_row", without_partitions)
    return request.param


async def test_the_audit_trail_tells_two_calls_with_one_key_apart(hotel, audit_rows):
    for tenant in ("acme", "birch"):
        await in_doubt(hotel, tenant)
        await hotel.cli.json("effects", "resolve", KEY, "charge", "--not-done", *WHY)
        if tenant == "acme":
            await fix(hotel, "acme")
            await deliver(hotel, "acme", fault="Uncertain")

    assert f"Use one of: {KEY}:acme, {KEY}:birch." in (await hotel.cli("audit", "show", KEY)).err
    assert (await hotel.cli.json("audit", "show", f"{KEY}:acme"))["original"]["document"]["room"] == "acme"
    correction = ("charge", "--done", '{"chargeId": "c"}', "--correct", "--dry-run")
    assert "was not found" in (await hotel.cli("effects", "resolve", f"{KEY}:acme", *correction)).err
    async with console_for(hotel.services) as console:
        assert value_of("name", await console.get("/audit?id=acme")) == f"{KEY}:acme"


@pytest.mark.parametrize("id", ["second", "dead-letter name", "birch"])
async def test_a_message_without_an_original_does_not_get_the_other_tenants(hotel, audit_rows, id):
    await discarded(hotel, "acme")
    name = await dead_letter(hotel, "birch")

    ran = await hotel.cli("audit", "show", id.replace("dead-letter name", name))

    assert (ran.code, "has no original of" in ran.err) == (2, True), ran


async def test_a_shared_identity_is_ambiguous_even_if_only_one_message_has_an_original(hotel):
    names = [await discarded(hotel, "acme"), await dead_letter(hotel, "birch")]
    await hotel.cli.json("dead-letters", "resubmit", names[1], *WHY)

    assert f"Use one of: {', '.join(names)}." in (await hotel.cli("audit", "show", "7")).err


async def test_the_id_of_a_discarded_message_selects_only_its_own_call(hotel, audit_rows):
    await unaccounted(hotel, "acme")
    await hotel.cli.json("dead-letters", "discard", "first", *WHY)
    await unaccounted(hotel, "birch")
    accepted = () if audit_rows == "current" else ("--accept-risk", "wrong-item")
    assert (await hotel.cli.json("effects", "lift", "first", *accepted, *WHY))["partition"] == "acme"
    await fix(hotel, "acme")
    await deliver(hotel, "acme", fault="Unaccounted")

    assert "was not found" in (await hotel.cli("effects", "lift", "first", *WHY)).err


@pytest.mark.parametrize(("section", "fail"), [("dead-letters", dead_letter), ("parked", parked)])
@pytest.mark.parametrize(
    ("action", "option", "value", "is_refused"),
    [
        ("discard", "message-id", "7", True),
        ("resubmit", "message-id", "7", True),
        ("discard", "reason", "Refused", False),
        ("resubmit", "reason", "Refused", False),
    ],
)
async def test_a_filter_by_id_is_refused_and_one_by_reason_selects_every_partition(
    hotel, section, fail, action, option, value, is_refused
):
    for tenant in ("acme", "birch"):
        if fail is parked and option == "message-id":  # Only a message id selects several parked events.
            await hotel.park(invoice(tenant), "7")
        else:
            await fail(hotel, tenant)
    form = {option.replace("-", "_"): value}

    async with console_for(hotel.services) as console:
        await console.post(f"/{section}/{action}", 409 if is_refused else 200, listed="yes", **form)
    ran = await hotel.cli(section, action, f"--{option}", value, *WHY, "--json")

    if is_refused:
        assert (ran.code, "7 is ambiguous" in ran.err) == (2, True)
        assert (await hotel.cli.json(section, "list"))["count"] == 2
    else:
        assert sorted(result["partitions"] for result in ran.json["results"]) == [["acme"], ["birch"]]


@pytest.fixture
async def log(hotel, tmp_path, caplog, monkeypatch):
    """Return a function that logs a retry of Acme's message, which links its id to its key."""
    caplog.set_level(logging.INFO, "idempotency")
    monkeypatch.setattr(trail, "export_to", lambda *_, **__: None)  # It would outlive the test.
    async with Monitor.serving(directory=tmp_path) as monitor:
        hotel.cli.settings["APPLICATIONINSIGHTS_CONNECTION_STRING"] = monitor.connection_string
        world = World(caplog=caplog, monitor=monitor, logged_at=datetime.now(UTC))

        async def retry(consumer):
            key = DeduplicationKey(consumer, consumer, (7,)).digest
            delivery = Delivery(source=consumer, message_id="first", body=b"")
            await world.log(Retrying(consumer=consumer, delivery=delivery, key=key, cause=KeyError(), delay=1))

        yield retry


ONLY_LOGGED = "Nothing records the partition of first. It selects the only item with its key, which is in partition"


@pytest.mark.parametrize(
    ("fail", "consumer", "command"),
    [
        (unaccounted, "bookings", "effects lift first --dry-run"),
        (blocked, "stays", "sessions unblock first --dry-run"),
        (blocked, "stays", "sessions repair first --dry-run"),
        (discarded, "bookings", "audit show first"),
    ],
)
async def test_an_id_that_only_the_log_knows_is_a_risk(hotel, log, fail, consumer, command):
    await fail(hotel, "birch")
    await log(consumer)

    ran = await hotel.cli(*command.split(), "--json")
    assert f"{ONLY_LOGGED} birch." in ran.out, ran
    if "--dry-run" in command:
        assert (ran.code, "--accept-risk wrong-item" in ran.out) == (1, True)
        await hotel.cli.json(*command.split(), "--accept-risk", "wrong-item")

    # A dead letter shows whose message it is. It has no call, blocks no session and has no original.
    message = ServiceBusMessage(invoice("acme"), message_id="first", session_id="north" if fail is blocked else None)
    await hotel.dead_letter(message, queue=consumer)
    assert (await hotel.cli(*command.split())).code == 2


async def test_an_item_that_may_be_another_tenants_is_left_unchanged(hotel, log):
    await unaccounted(hotel, "birch")
    await log("bookings")
    before = await everything_of(hotel, "birch")

    report = await hotel.cli.json("effects", "lift", "first", *WHY, code=1)

    assert [item["risks"] for item in report["skipped"]] == [["wrong-item"]]
    assert await everything_of(hotel, "birch") == before
