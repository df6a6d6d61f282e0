"""Commands on entities that other apps read too, in the app's own namespace and in an existing one."""

import re
import shlex
from datetime import UTC, datetime, timedelta
from itertools import pairwise
from unittest.mock import AsyncMock

import azure.functions as func
import pytest
from azure.servicebus import ServiceBusMessage

from shared.app import IdempotentApp, Topology
from shared.app.topology.rules import NO_SUBJECT
from shared.idempotency import Refused, UnitOfWork
from shared.operations.doctor import event_hubs, service_bus
from shared.operations.environment.services import Services
from shared.operations.environment.target import Target
from shared.operations.failed_messages.copies.other_readers import risk_for_readers, unprotected_readers
from shared.operations.status import backlog, problems
from tests.support.console import console  # noqa: F401
from tests.support.terminal import WHY, with_reason

APP = f"{__name__}:app"
EXISTING = {"EXISTING_SERVICE_BUS": "/namespaces/theirs", "EXISTING_EVENT_HUBS": "/namespaces/their-hubs"}
OURS = ["earlier:1", "news/ours:1", "orders:1", "reminders:1"]
THEIRS = ["/billing:1", "invoices:1", "news/theirs:1"]

TOPOLOGY = {
    "queues": {"earlier": {}, "reminders": {}, "billing": {}},
    "topics": {"news": {"subscriptions": {"theirs": {}}}, "gossip": {}},
    "eventHubs": {"doors": {"consumerGroups": ["theirs"]}, "clicks": {}},
}
app = IdempotentApp(database="shop", topology=Topology.from_json(TOPOLOGY))
COMMON = {"container": app.container("rooms", partition_key="/room"), "partition": "room"}


async def book(message: dict, work: UnitOfWork) -> None:
    if message.get("refused"):
        raise Refused("No.")


app.on_queue("orders", name="orders", renamed_from="earlier", publishes=[app.queue("invoices")], **COMMON)(book)
app.on_queue("bills", name="billing", function_name="billing", **COMMON)(book)
app.on_queue("stays", name="stays", function_name="stays", subject="Booked", ignore=["*"], **COMMON)(book)
app.on_subscription("news", "ours", function_name="news", **COMMON)(book)
app.on_subscription("steps", "ours", name="steps", function_name="steps", sessions=True, **COMMON)(book)
app.on_event_hub("doors", consumer_group="ours", function_name="doors", **COMMON)(book)


@app.service_bus_queue_trigger("message", "ServiceBusConnection", "%Reminders%")
def remind(message: func.ServiceBusMessage): ...


async def send(hotel):
    """Put a message with one id into each entity."""
    bus = hotel.services.service_bus()
    queues = map(bus.get_queue_sender, ("orders", "earlier", "reminders", "billing", "invoices"))
    for sender in (*queues, bus.get_topic_sender("news")):
        async with sender:
            await sender.send_messages(ServiceBusMessage('{"room": "1"}', message_id="m"))


@pytest.fixture
def shop(hotel):
    """Give the commands and the console the whole app, with its plain function."""
    hotel.services.app = app
    for settings in (hotel.cli.settings, hotel.services.target.settings):
        settings["Reminders"] = "REMINDERS"
    return hotel


@pytest.fixture
async def failed(shop):
    await send(shop)
    shop.bus.advance(timedelta(days=15).total_seconds())
    return shop


async def listed(shop, *options):
    return sorted(message["name"] for message in (await shop.cli.json("dead-letters", "list", *options))["messages"])


@pytest.mark.parametrize("selection", [["--all"], ["--message-id", "m"]])
async def test_discard_skips_what_the_app_does_not_read_and_says_how_to_include_it(failed, selection):
    discard = ("dead-letters", "discard", *selection, *WHY)
    results = (await failed.cli.json(*discard, code=1))["results"]
    skipped = [result for result in results if result["outcome"] == "skipped"]
    assert [result["name"] for result in skipped] == await listed(failed) == THEIRS

    for result in skipped:
        await failed.cli.json(*discard, *shlex.split(result["detail"].split("`")[1]))
    assert await listed(failed) == []


async def test_a_successor_gets_only_the_dead_letters_of_the_selected_entity(failed):
    await failed.cli.json("dead-letters", "resubmit", "--consumer", "invoices", "--to", "billing", *WHY)
    assert await listed(failed) == sorted({*OURS, *THEIRS} - {"invoices:1"})


async def test_the_advice_of_resubmit_for_one_entity_leaves_the_dead_letters_of_the_others(failed):
    resubmit = ("dead-letters", "resubmit", "--all", "--accept-risk", "other-readers", *WHY)
    results = (await failed.cli.json(*resubmit, code=1))["results"]
    [advice] = [result["detail"] for result in results if result["name"] == "earlier:1"]

    await failed.cli.json(*resubmit, *shlex.split(advice.split("`")[1].replace("CONSUMER", "orders")))
    assert await listed(failed) == sorted([*THEIRS, "reminders:1"])


@pytest.fixture(params=[1, 2], ids=["one message", "a group"])
async def invoices(shop, request):
    """Dead-letter messages of a renamed queue and of another app's, and return the names of the other app's."""
    for queue in ("earlier", "invoices"):
        await shop.dead_letter(*(ServiceBusMessage('{"room": "1"}') for _ in range(request.param)), queue=queue)
    shop.bus.advance(timedelta(days=15).total_seconds())
    return await listed(shop, "--consumer", "invoices")


async def test_status_offers_a_successor_only_for_one_entity(shop, invoices):
    steps = {group["owner"]: group["next_step"] for group in (await shop.cli.json("status", code=1))["groups"]}
    commands = {"earlier": steps["earlier"]["arguments"], "invoices": steps["invoices"]["otherwise"]["arguments"]}
    for entity, arguments in commands.items():
        assert "--to" in arguments
        assert [value for option, value in pairwise(arguments) if option == "--consumer"] == [entity]

    await shop.cli.json(*with_reason(commands["earlier"]))
    assert await listed(shop) == invoices


async def test_the_consoles_button_for_a_successor_leaves_the_other_apps(shop, invoices, console):  # noqa: F811
    forms = re.findall(r"(?s)<form.*?</form>", await console.get("/"))
    [form] = [form for form in forms if 'name="to"' in form]
    fields = dict(re.findall(r'name="(\w+)" value="([^"]*)"', form))

    await console.confirm(await console.post("/dead-letters/resubmit", **fields))
    assert await listed(shop) == invoices


async def test_a_message_that_the_successor_would_ignore_stays(shop):
    await shop.dead_letter(ServiceBusMessage('{"room": "1"}', subject="InvoiceDue"), queue="invoices")
    shop.bus.advance(timedelta(days=15).total_seconds())

    report = await shop.cli.json("dead-letters", "resubmit", "--all", "--to", "stays", *WHY, code=1)
    assert report["counts"] == {"skipped": 1}
    assert await listed(shop) == ["invoices:1"]


@pytest.mark.parametrize("outcome", ["resubmitted", "already processed"])
async def test_the_audit_trail_keeps_what_a_successor_takes(failed, tmp_path, outcome):
    body = b'{"room": "1"}'
    if outcome == "already processed":
        await failed.deliver(body, "m", "orders", source="earlier")

    report = await failed.cli.json("dead-letters", "resubmit", "--consumer", "earlier", "--to", "orders", *WHY)
    assert report["counts"] == {outcome: 1}
    await failed.cli.json("audit", "show", "earlier:1", "--save-body", tmp_path / "body")
    assert (tmp_path / "body").read_bytes() == body


async def test_the_console_discards_them_only_by_name_or_consumer(failed, console):  # noqa: F811
    async def discard(**form):
        return await console.confirm(await console.post("/dead-letters/discard", **form))

    assert "Another app may read invoices" in await discard(listed="yes", consumer="")
    assert await listed(failed) == THEIRS

    await discard(name="invoices:1")
    await discard(listed="yes", consumer="news/theirs")
    assert await listed(failed) == ["/billing:1"]


async def test_status_first_says_that_another_app_may_read_them(failed):
    groups = (await failed.cli.json("status", code=1))["groups"]
    warned = [group["owner"] for group in groups if group["next_step"]["advice"].startswith("Another app may read")]
    assert sorted(f"{owner}:1" for owner in warned) == THEIRS


async def test_in_an_existing_namespace_they_are_left_out_unless_they_are_named(failed):
    failed.cli.settings |= EXISTING
    groups = (await failed.cli.json("status", code=1))["groups"]
    assert sorted(f"{group['owner']}:1" for group in groups) == await listed(failed) == OURS
    assert len((await failed.cli.json("explain", "m"))["events"]) == len(OURS)

    await failed.cli.json("dead-letters", "discard", "--all", *WHY)
    assert await listed(failed, "--consumer", "news/theirs") == ["news/theirs:1"]
    assert await listed(failed, *THEIRS) == THEIRS
    assert "dead-lettered" in (await failed.cli("explain", "invoices:1")).out
    await failed.cli.json("dead-letters", "discard", *THEIRS, *WHY)
    assert await listed(failed, *THEIRS) == []


@pytest.mark.parametrize(("settings", "theirs"), [({}, ["/billing", "invoices", "news/theirs"]), (EXISTING, [])])
async def test_their_backlog_is_reported_only_in_the_apps_own_namespace(shop, monkeypatch, settings, theirs):
    monkeypatch.setattr(problems, "clock", lambda: datetime.now(UTC) + timedelta(minutes=11))
    monkeypatch.setattr(backlog, "pause", AsyncMock())
    shop.services.target.settings.update(settings)
    await send(shop)

    found = (await problems.Inspection(shop.services).live()).problems
    warned = [problem.owner for problem in found if problem.next_step.advice.startswith("Another app may read")]
    assert (sorted(warned), len(found)) == (theirs, len(OURS) + len(theirs))


@pytest.mark.parametrize(
    ("setting", "module", "theirs"),
    [
        (
            "EXISTING_SERVICE_BUS",
            service_bus,
            [
                "queue billing",
                "queue invoices",
                "rules of subscription news/theirs",
                "subscription news/theirs",
                "topic gossip",
            ],
        ),
        ("EXISTING_EVENT_HUBS", event_hubs, ["hub clicks has", "hub doors is read through theirs"]),
    ],
)
def test_doctor_checks_only_what_the_app_reads_in_an_existing_namespace(setting, module, theirs):
    def checks(**settings):
        services = Services.of(app, Target("the test", {"Reminders": "reminders", **settings}))
        return {check.what for check in module.checks(services)}

    left_out = sorted(checks() - checks(**{setting: "/namespaces/theirs"}))
    assert [what[: len(start)] for what, start in zip(left_out, theirs, strict=True)] == theirs


@pytest.mark.parametrize("options", [["--dry-run"], WHY], ids=["dry run", "change"])
async def test_resubmit_notes_other_readers_only_if_it_sends_to_a_topic(failed, options):
    async def notes(name, *more, code=0):
        return (await failed.cli.json("dead-letters", "resubmit", name, *options, *more, code=code))["notes"]

    assert await notes("orders:1") == await notes("news/ours:1", "--body", __file__, code=1) == []
    [note] = await notes("news/ours:1", "--accept-risk", "other-readers")
    assert "every subscription of the topic news" in note


async def test_the_preview_of_a_parked_event_notes_the_other_readers_of_its_hub(shop, console):  # noqa: F811
    name = await shop.park(b'{"room": "1"}', "e", consumer="doors/ours")
    [note] = (await shop.cli.json("parked", "resubmit", name, "--dry-run", "--accept-risk", "other-readers"))["notes"]
    assert "every consumer group of the hub doors" in note
    assert "every consumer group of the hub doors" in await console.post(
        "/parked/resubmit", name=name, accept="other-readers"
    )


async def test_the_preview_of_a_repair_notes_the_other_readers_of_its_topic(shop, console):  # noqa: F811
    body = b'{"room": "1", "refused": true}'
    await shop.deliver(body, "m", "steps", source="steps", session_id="1")
    assert (await shop.cli.json("sessions", "repair", "steps:1", "--dry-run", code=1))["notes"] == []

    async with shop.services.service_bus().get_topic_sender("steps") as sender:
        await sender.send_messages(ServiceBusMessage(body, message_id="m", session_id="1"))
    shop.bus.advance(timedelta(days=15).total_seconds())
    [note] = (await shop.cli.json("sessions", "repair", "steps:1", "--dry-run"))["notes"]
    assert "every subscription of the topic steps" in note
    assert "every subscription of the topic steps" in await console.post("/sessions/repair", name="steps:1")


async def test_a_copy_that_would_reach_another_apps_subscription_is_skipped(failed):
    report = await failed.cli.json("dead-letters", "resubmit", "orders:1", "news/ours:1", *WHY, code=1)

    assert {result["name"]: result["risks"] for result in report["results"]} == {
        "news/ours:1": ["other-readers"],
        "orders:1": [],
    }
    assert "news/ours:1" in await listed(failed)


def readers_of_sales(topic, settings):
    """The topic also has a consumer, a `once` function and the plain function `mail` of this app."""
    sales = IdempotentApp(database="shop", topology=Topology.from_json({"topics": {"sales": topic}}))
    options = {"container": sales.container("rooms", partition_key="/room"), "partition": "room"}
    for name in ("ledger", "figures"):
        sales.on_subscription("sales", name, function_name=name, **options)(book)

    @sales.service_bus_topic_trigger("message", "ServiceBusConnection", "sales", "labels", data_type="binary")
    @sales.once("labels", identity=lambda message: message.message_id, in_doubt="repeat")
    def label(message: func.ServiceBusMessage): ...

    @sales.service_bus_topic_trigger("message", "ServiceBusConnection", "sales", "mail")
    def mail(message: func.ServiceBusMessage): ...

    services = Services.of(sales, Target("the test", settings))
    return unprotected_readers(services, services.consumers["sales/ledger"])


REFUNDS = {"subscriptions": {"tax": {"rules": {"refunds": {"correlationFilter": {"label": "Refunded"}}}}}}
ALSO_UNLABELLED = {"subscriptions": {"tax": {"rules": REFUNDS["subscriptions"]["tax"]["rules"] | {"none": NO_SUBJECT}}}}


@pytest.mark.parametrize(
    ("topic", "settings", "subject", "reached"),
    [
        ({}, {}, "Paid", "reaches sales/mail,"),
        ({"readersThatSkipCopies": ["Mail"]}, {}, "Paid", ""),
        (REFUNDS, {}, "Paid", "reaches sales/mail,"),
        (REFUNDS, {}, "Refunded", "reaches sales/mail and sales/tax,"),
        (REFUNDS, {}, None, "reaches sales/mail,"),
        (ALSO_UNLABELLED, {}, "Paid", "reaches sales/mail,"),
        (ALSO_UNLABELLED, {}, None, "reaches sales/mail and sales/tax,"),
        ({"readersThatSkipCopies": ["mail"]}, EXISTING, "Paid", "reaches any reader in the existing namespace"),
        ({"readersThatSkipCopies": ["*"]}, EXISTING, "Paid", ""),
    ],
)
def test_only_a_reader_that_gets_a_copy_and_may_apply_it_is_a_risk(topic, settings, subject, reached):
    risk = risk_for_readers(readers_of_sales(topic, settings), subject)
    assert (reached in risk, bool(risk)) == (True, bool(reached))


async def test_a_successor_for_all_is_refused_if_it_would_take_several_entities(shop, invoices):
    ran = await shop.cli("dead-letters", "resubmit", "--all", "--to", "orders", *WHY)

    assert (ran.code, "earlier, invoices" in ran.err) == (2, True)
    assert len(await listed(shop)) == 2 * len(invoices)
