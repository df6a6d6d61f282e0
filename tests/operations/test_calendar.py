"""Whatever waits for a person is still listed after a day, a month or a year, and its advice doubles nothing silently.

Each incident takes place with the clocks of the app and the stand-ins set back. The operator then works in the present.
"""

import asyncio
import json
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from types import SimpleNamespace

import pytest
from azure.servicebus import ServiceBusReceivedMessage
from azure.servicebus.aio import ServiceBusSession

from local.event_hubs import EventHubs
from shared.app import IdempotentApp, Topology
from shared.cli.terminal import operating
from shared.idempotency import Effect, Holding, Refused, Replace, TransientFailure, UnitOfWork
from shared.idempotency.clock import SystemClock
from shared.operations.environment.target import Target
from shared.operations.risks import OPTION
from shared.operations.status import backlog
from shared.operations.stuck_work import outbox
from shared.parking.reading import ParkedRows
from tests.support import routes
from tests.support.hotel_states import REFUSAL
from tests.support.terminal import WHY, choices, with_reason

APP = f"{__name__}:current_app"
HOUR, DAY = timedelta(hours=1), timedelta(days=1)
BEFORE_RESEND = 28 * DAY - 12 * HOUR
"""A resend comes half a day before its original's marker expires."""
ID = "payment-1"
BODY = {"tenant": "acme", "person": "p1", "sent": "09:00"}
RESENT = BODY | {"sent": "09:05"}
STORES = ("cosmos", "table")
RISK = "twice"
"""Every warning about a message's age has this word."""

world = SimpleNamespace()
"""`fault` selects how messages fail, and `runs` counts the work that is done outside the store."""


async def pay(message: dict, work: UnitOfWork) -> None:
    if world.fault:
        raise Refused("Not yet.")
    total = await work.get("total") or {"id": "total", "count": 0}
    work.upsert(total | {"count": total["count"] + 1})


async def sign_up(message: dict, work: UnitOfWork) -> None:
    await pay(message, work)
    work.create({"id": message["person"]})


async def erase(message: dict, work: UnitOfWork) -> None:
    await work.get(message["person"])
    work.delete(message["person"])


async def charge(message: dict, work: UnitOfWork) -> None:
    async def call(_key):
        world.runs += 1
        raise TransientFailure("The provider did not respond.")

    await work.effect("charge", call, request=message)
    await pay(message, work)


async def confirm(message: dict, work: UnitOfWork) -> None:
    work.publish(world.receipts.message({"text": "Paid"}))


def charge_once(message):
    if world.fault != "Timeout before the work":
        world.runs += 1
    if world.fault.startswith("Timeout"):
        raise TimeoutError


def content_of(message):
    if world.fault == "Malformed":
        raise ValueError
    return message.get_body()


def app_for(kind, store):
    """Return an app whose function `payments` is of this kind. Commands are quicker if it has no others."""
    topology = {}
    if (kind, store) == ("once", "cosmos"):
        topology["containers"] = {"accounts": {"partitionKeyPath": "/tenant", "defaultTtl": 3_600}}
    if kind == "once":
        topology["queues"] = {"payments": {"duplicateDetectionHistoryTimeWindow": None}}

    app = IdempotentApp(database="shop", topology=Topology.from_json(topology))
    accounts = (app.table if store == "table" else app.container)("accounts", partition_key="/tenant")
    shared = {"container": accounts, "partition": "tenant", "holding": Holding(seconds=0, tries=1)}

    match kind:
        case "queue" | "session":
            app.on_queue("payments", sessions=kind == "session", **shared)(pay)
        case "hub":
            app.on_event_hub("payments", name="payments", **shared)(pay)
        case "webhook":
            app.on_webhook("payments", **shared)(pay)
        case "entity":
            app.on_queue("payments", entity_id="person", **shared)(sign_up)
            app.on_webhook("erasures", **shared)(erase)
        case "call":
            app.on_queue("payments", effects=[Effect(name="charge")], **shared)(charge)
        case "outbox":
            world.receipts = app.queue("receipts")
            app.on_webhook("payments", publishes=[world.receipts], **shared)(confirm)
        case "once":
            trigger = app.service_bus_queue_trigger("message", "ServiceBusConnection", "payments", data_type="binary")
            options = {"fingerprint": content_of, "in_doubt": "stop_on_error", "container": accounts}
            once = app.once("payments", identity=lambda message: message.message_id, **options)
            world.function = trigger(once(charge_once))
    app.get_functions()
    return app


class Calendar:
    """Moves the clocks of the app and the stand-ins from the past to the present."""

    def __init__(self, hotel, monkeypatch, start):
        self._hotel = hotel
        self._behind = start
        monkeypatch.setattr(SystemClock, "now", lambda _: self.now())
        hotel.cosmos.clock._ahead = -start.total_seconds()
        hotel.bus.clock._advanced = -start

        # The SDK would compare a lock's end with the real time. The stand-in still checks each lock.
        for locked in (ServiceBusReceivedMessage, ServiceBusSession):
            monkeypatch.setattr(locked, "_lock_expired", False)

    def now(self):
        return datetime.now(UTC) - self._behind

    async def advance(self, duration):
        await self._date_parked_rows()
        self._behind -= duration
        self._hotel.cosmos.clock.advance(duration.total_seconds())
        self._hotel.bus.advance(duration.total_seconds())

    async def reach_present(self):
        await self.advance(self._behind)

    async def _date_parked_rows(self):
        """Azurite's clock cannot be moved, so the time is stored as a command does when it changes a row."""
        storage = self._hotel.services.storage
        async for row in ParkedRows(storage).all():
            if row.parked_at > self.now() + HOUR:
                keys = dict(zip(("PartitionKey", "RowKey"), row.place, strict=True))
                await storage.table.update_entity(keys | {"ParkedAt": self.now().isoformat()})


@dataclass
class Incident:
    hotel: object
    calendar: Calendar
    kind: str
    route: routes.Route

    async def send(self, body=BODY, id=ID, *, fault=""):
        world.fault = fault
        await self.route.send(body, id)
        world.fault = ""

    async def work(self):
        if self.kind == "once":
            return world.runs
        if self.kind == "outbox":
            await self.calendar.advance(HOUR)  # The sweep leaves recent messages to the change feed.
            await self.hotel.services.runtime.sweep()
            return self.hotel.counts("receipts")[0]

        total = await self.hotel.services.runtime.stores["accounts"].read("acme", "total")
        return total.body["count"] if total else 0


def failed(fault="Refused"):
    async def happen(incident):
        await incident.send(fault=fault)

    return happen


def copy_processed(fault="Refused"):
    async def happen(incident):
        await incident.send(fault=fault)
        await incident.calendar.advance(HOUR)  # This is after any duplicate detection window.
        await incident.send()

    return happen


async def entity_deleted(incident):
    await copy_processed()(incident)
    await routes.Webhook(incident.hotel, "erasures").send(BODY, "erasure")


async def resent(incident):
    """The producer sends a processed message with a new timestamp."""
    await incident.send()
    await incident.calendar.advance(BEFORE_RESEND)
    await incident.send(RESENT)


async def recorded_as_done(incident):
    await incident.send(fault="Timeout after the work")
    await follow_advice(incident, "--done", rounds=1)


async def parked_in_outbox(incident):
    await incident.send()
    [message] = await incident.hotel.services.queries("accounts").unsent(datetime.now(UTC), 1)
    store = incident.hotel.services.runtime.stores["accounts"]
    document = await store.read("acme", message.id)
    await store.commit("acme", [Replace(document.id, {**document.body, "refused": REFUSAL}, document.etag)])
    [late] = await outbox.find(incident.hotel.services)
    await incident.hotel.cli.json("outbox", "give-up", late.name, *WHY)


@dataclass(frozen=True)
class Row:
    kind: str
    happen: object
    is_done: bool = False
    """Whether the work has been done, so that running the message again doubles it."""
    warned_from: int = 40
    """The shortest delay, in days, for which the operator is warned of a double."""
    answer: str = ""
    """The word in the command that the operator chooses after finding out what has happened."""


NEVER = 1_000
ROWS = {
    "dead letter": Row("queue", failed()),
    "dead letter, copy processed": Row("queue", copy_processed(), is_done=True),
    "dead letter that is a resend": Row("queue", resent, is_done=True, warned_from=1, answer="discard"),
    "dead letter of an entity": Row("entity", failed()),
    "dead letter of an entity, deleted": Row("entity", entity_deleted, is_done=True),
    "parked event": Row("hub", failed()),
    "parked event, copy processed": Row("hub", copy_processed(), is_done=True),
    "webhook": Row("webhook", failed()),
    "webhook, copy processed": Row("webhook", copy_processed(), is_done=True),
    "once, dead letter": Row("once", failed("Crash")),
    "once, dead letter, copy processed": Row("once", copy_processed("Crash"), is_done=True),
    "once, parked": Row("once", failed("Malformed")),
    "once, parked, copy processed": Row("once", copy_processed("Malformed"), is_done=True),
    "once, parked resend": Row("once", resent, is_done=True, warned_from=1, answer="discard"),
    "stopped key, work done": Row("once", failed("Timeout after the work"), warned_from=NEVER, answer="--done"),
    "stopped key, work not done": Row("once", failed("Timeout before the work"), answer="--not-done"),
    "stopped key, recorded as done": Row("once", recorded_as_done, is_done=True),
    "call in doubt": Row("call", failed(""), warned_from=NEVER, answer="--done"),
    "blocked session": Row("session", failed()),
    "blocked session, resend": Row("session", resent, is_done=True, warned_from=1, answer="--without"),
    "unsent message": Row("outbox", parked_in_outbox, warned_from=NEVER),
}
ONLY_ON_COSMOS = ("call", "outbox")
ROUTES = {"hub": routes.Hub, "webhook": routes.Webhook, "outbox": routes.Webhook, "session": routes.Session}
READS = ("show", "list")


@pytest.fixture
async def app(name, store, monkeypatch):
    vars(world).update(fault="", runs=0)
    app = app_for(ROWS[name].kind, store)
    monkeypatch.setitem(globals(), "current_app", app)
    yield app
    if app._runner:
        await asyncio.to_thread(app._runner.close)


@pytest.fixture
async def incident(app, hotel, monkeypatch, name, days):
    row = ROWS[name]
    calendar = Calendar(hotel, monkeypatch, start=days * DAY + (BEFORE_RESEND if row.happen is resent else HOUR))
    if row.kind == "once":
        route = routes.OnceQueue(hotel, "payments", world.function, crashes=lambda: world.fault == "Crash")
    else:
        route = ROUTES.get(row.kind, routes.Queue)(hotel, "payments")

    async with EventHubs.serving({"eventHubs": {"payments": {"partitionCount": 1, "messageRetention": "P7D"}}}) as hubs:
        hotel.cli.settings["EventHubConnection"] = hubs.connection_string
        for setting, value in hotel.cli.settings.items():
            monkeypatch.setenv(setting, value)
        monkeypatch.setattr(backlog, "SECOND_LOOK_SECONDS", 0)
        yield Incident(hotel, calendar, row.kind, route)


async def run(incident, *words):
    """Run a command while the app is running, because the repair of a session waits for it."""
    command = asyncio.create_task(incident.hotel.cli(*words, "--json"))
    while incident.kind == "session" and not command.done():
        await incident.route.drain()
        await asyncio.wait([command], timeout=0.05)
    return await command


def is_accepting(anyway, step):
    return (
        anyway is step.get("otherwise")
        and anyway["arguments"][:3] == step["arguments"][:3]
        and OPTION in anyway["arguments"]
    )


async def follow_advice(incident, answer, rounds=3):
    """Run the commands that `status` prints until it has none. Return what the operator read before each change."""
    told = []
    for _ in range(rounds):
        groups = (await run(incident, "status")).json["groups"]
        if not groups:
            break

        steps = choices(groups[0]["next_step"])
        changes = [step for step in steps if step["arguments"][1] not in READS]
        step = next((step for step in changes if answer in step["arguments"]), changes[0])
        step = next((anyway for anyway in changes if is_accepting(anyway, step)), step)
        told += [earlier["advice"] for earlier in steps[: steps.index(step) + 1]]

        words = ["null" if word == "RESULT" else word for word in with_reason(step["arguments"])]
        ran = await run(incident, *words)
        assert ran.code == 0, ran
        if words[1] in ("resubmit", "repair"):
            await incident.route.drain()
    return " ".join(told)


async def resubmit_everything(incident, command):
    """Return what a dry run prints for an operator who does not read `status`, and whether it would send a copy."""
    if incident.kind == "session":
        [session] = (await run(incident, "sessions", "list")).json["items"]
        ran = await run(incident, "sessions", "repair", session["name"], "--dry-run")
    else:
        ran = await run(incident, command, "resubmit", "--all", "--dry-run")
    return ran.out, ran.code == 0


@pytest.mark.parametrize("days", [1, 40, 400])
@pytest.mark.parametrize(
    ("name", "store"),
    [(name, store) for name in ROWS for store in STORES if store == "cosmos" or ROWS[name].kind not in ONLY_ON_COSMOS],
)
async def test_the_advice_applies_a_message_once_or_announces_the_risk(incident, name, days):
    row = ROWS[name]
    await row.happen(incident)
    await incident.calendar.reach_present()
    await incident.hotel.services.runtime.purge()

    status = await run(incident, "status")
    [group] = status.json["groups"]
    assert group["owner"] in ("payments", "receipts")

    is_warned = days >= row.warned_from
    may_double = row.is_done and is_warned
    if may_double:
        output, is_sent = await resubmit_everything(incident, group["command"])
        assert not is_sent
        assert "Not previously processed" not in output
        assert "key is free" not in status.out

    told = await follow_advice(incident, row.answer)
    assert (await run(incident, "status")).json["groups"] == []

    is_discarded = row.answer in ("discard", "--without")
    assert is_discarded or (RISK in told) == is_warned
    assert await incident.work() == (2 if may_double and not is_discarded else 1)


@pytest.mark.parametrize(("name", "store", "days"), [("dead letter of an entity, deleted", "cosmos", 40)])
@pytest.mark.parametrize("options", [("--accept-risk", "duplicate"), ("--past-retention",)])
async def test_an_old_archive_of_entities_is_replayed_only_if_the_risk_is_accepted(incident, tmp_path, options):
    entry = {"messageId": ID, "body": BODY, "enqueuedAt": incident.calendar.now().isoformat()}
    (archive := tmp_path / "archive.jsonl").write_text(json.dumps(entry))
    await entity_deleted(incident)
    await incident.calendar.reach_present()

    preview = await run(incident, "replay", "payments", archive, "--dry-run", *options)
    assert RISK in preview.json["failures"][0]["cause"]

    refused = await run(incident, "replay", "payments", archive)
    assert (refused.code, refused.json["too_old"], await incident.work()) == (1, 1, 1)

    replayed = await run(incident, "replay", "payments", archive, *options)
    assert (replayed.code, replayed.json["processed"]) == (0, 1)

    again = await run(incident, "replay", "payments", archive)
    assert (again.code, again.json["duplicates"]) == (0, 1)


@pytest.mark.parametrize(("name", "store", "days"), [("dead letter of an entity, deleted", "cosmos", 40)])
@pytest.mark.parametrize("command", [("replay", "payments", "archive.jsonl"), ("dead-letters", "resubmit", "--all")])
async def test_a_confirmation_does_not_create_a_deleted_entity_again(incident, tmp_path, monkeypatch, command):
    entry = {"messageId": ID, "body": BODY, "enqueuedAt": incident.calendar.now().isoformat()}
    (tmp_path / "archive.jsonl").write_text(json.dumps(entry))
    await entity_deleted(incident)
    await incident.calendar.reach_present()

    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(Target, "is_deployed", True)
    monkeypatch.setattr(Target, "is_named", property(lambda _: False, lambda *_: None))
    monkeypatch.setattr(operating, "is_interactive", lambda _: True)
    monkeypatch.setattr(operating, "confirmed", lambda *_: True)
    ran = await incident.hotel.cli(*command, *WHY)
    await incident.route.drain()

    assert (ran.code, RISK in ran.out + ran.err) == (1, True)
    assert await incident.work() == 1
