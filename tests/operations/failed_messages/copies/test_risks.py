"""A repair skips a message whose copy may be dropped, overwrite data or repeat a call, unless that is accepted."""

import asyncio
import base64
import html
import json
import os
import re
from contextlib import suppress
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime, timedelta

import azure.functions as func
import pytest
from azure.servicebus import ServiceBusMessage
from azure.storage.queue.aio import QueueServiceClient

from local.event_hubs import EventHubs
from local.event_hubs.encoding import MAX_PUBLICATION_SIZE
from local.service_bus import ServiceBus
from shared.app.once.messages import key_of, to_park
from shared.idempotency import Delivery, Reason
from shared.operations.audit.trail import Audit, find_actions
from shared.operations.environment.services import Services
from shared.operations.environment.target import DEV_SETTINGS, Target
from shared.operations.failed_messages.remedies.content import LEAVES_VERSION_MISSING
from shared.operations.risks import RiskKind, accepting
from shared.operations.stuck_work import effects
from shared.operations.stuck_work.sessions import repair as session_repair
from shared.parking.storage_account import API_VERSION
from shared.transports.parking import ParkedEvent, Position
from tests.operations.environment.test_exported_connections import clean_shell, select_azd_environment, write_settings  # noqa: F401
from tests.operations.risks_app import Crash, app, print_label
from tests.support import parked
from tests.support.console import console_for, value_of
from tests.support.hotel import booking
from tests.support.hotel_failures import leases_ended  # noqa: F401
from tests.support.hotel_sessions import batch_of, send, working
from tests.support.terminal import WHY, at_terminal, choices, with_reason

APP = "tests.operations.risks_app:app"
CHARGED = booking("1", fault="Unaccounted")
"""Its handler charges a card, and then refuses the message."""
REFUSED = booking("1", fault="Refused")
STORAGE = "AzureWebJobsStorage"
AGAIN = "these calls are made again: charge"
OTHER_VERSION = "gets another version,"


@dataclass
class Repair:
    """A command, which the console offers too."""

    section: str
    name: str
    options: dict = field(default_factory=dict)
    """By the names of the console's fields."""

    @property
    def action(self):
        return "repair" if self.section == "sessions" else "resubmit"

    def words(self, folder):
        words = [self.section, self.action, self.name]
        for name, value in self.options.items():
            if name == "body":
                (folder / "body").write_bytes(value)
            option = {"properties": "property", "beyond": "beyond-retention"}.get(name, name.replace("_", "-"))
            words += [f"--{option}", *{"body": [folder / "body"], "beyond": []}.get(name, [value])]
        return words + (["--consumer", self.name.rpartition(":")[0]] if "to" in self.options else [])

    def form(self):
        body = {"body": self.options["body"].decode(), "digest": "other"} if "body" in self.options else {}
        return {"name": self.name, **self.options, **body}


async def dead_letter(hotel, entity, body=REFUSED, reason="Refused", **fields):
    """Put a message into a dead-letter queue, without its consumer, and return its name."""
    bus = hotel.services.service_bus()
    topic, _, subscription = entity.partition("/")
    session = {"session_id": fields["session_id"]} if "session_id" in fields else {}
    if subscription:
        sender, receiver = bus.get_topic_sender(topic), bus.get_subscription_receiver(topic, subscription, **session)
    else:
        sender, receiver = bus.get_queue_sender(entity), bus.get_queue_receiver(entity, **session)
    async with sender, receiver:
        await sender.send_messages(ServiceBusMessage(body, **{"message_id": "m", **fields}))
        [message] = await receiver.receive_messages(1, 30)
        await receiver.dead_letter_message(message, reason, "No.")
    return f"{entity}:{message.sequence_number}"


def charged(sent=CHARGED, *, is_closed=False, **options):
    async def arrange(hotel):
        await hotel.deliver(sent, "m")
        if is_closed:
            await effects.close(hotel.services, "m", Audit(hotel.services, "operator", "Refunded."))
        return Repair("dead-letters", await dead_letter(hotel, "bookings", sent), options)

    return arrange


async def charged_by_a_removed_consumer(hotel):
    consumer = hotel.services.consumers["bookings"].consumer
    await replace(consumer, name="retired").consume(Delivery(source="retired", message_id="m", body=CHARGED))
    return Repair("dead-letters", await dead_letter(hotel, "retired", CHARGED), {"to": "bookings"})


async def park(hotel, event):
    await hotel.services.runtime.parking.park(event)
    [listed] = (await hotel.cli.json("parked", "list"))["messages"]
    return listed["name"]


def hub_event(hub, **fields):
    """Return an event that the hub's consumer has rejected a minute ago."""
    enqueued_at = datetime.now(UTC) - timedelta(minutes=1)
    return parked.event(consumer=hub, hub=hub, source=hub, enqueued_at=enqueued_at, **{"body": REFUSED} | fields)


async def charged_event(hotel):
    delivery = Delivery(source="doors", message_id="m", body=CHARGED)
    await hotel.services.consumers["doors"].consumer.consume(delivery)
    position = Position(hub="doors", partition="0", sequence_number=0)
    event = ParkedEvent(
        consumer="doors", position=position, delivery=delivery, reason=Reason.REFUSED, description="No."
    )
    return Repair("parked", await park(hotel, event), {"body": booking("2")})


async def charged_webhook(hotel):
    await hotel.deliver(CHARGED, "m", "portal", source="/portal", meaning=("booked", ""))
    return Repair("parked", await hotel.park(CHARGED, "m"), {"body": booking("2")})


async def older_webhook(hotel):
    return Repair("parked", await hotel.park(booking("1"), "m", "rates"))


async def run_once(body):
    message = func.QueueMessage(id="m", body=body)
    with suppress(Crash):
        await asyncio.to_thread(print_label, message)
    return message


async def crashed_once_function(hotel):
    message = await run_once(REFUSED)
    key = key_of(app.declarations.once["label"].declaration, message)
    event = to_park("label", key, message)(reason=Reason.FINGERPRINT_MISMATCH, description="Other content.")
    return Repair("parked", await park(hotel, event), {"body": booking("2")})


def poisoned(queue, **options):
    async def arrange(hotel):
        await run_once(booking("1"))
        async with QueueServiceClient.from_connection_string(os.environ[STORAGE], api_version=API_VERSION) as queues:
            sent = await queues.get_queue_client(queue).send_message(base64.b64encode(booking("1")).decode())
        await asyncio.sleep(1.1)  # A command leaves the messages of the second in which it starts.
        return Repair("dead-letters", f"{queue}:{sent.id}", options)

    return arrange


async def block(hotel, *messages, queue="stays"):
    async with working(hotel, queue):
        await send(hotel, *messages, queue=queue)
    return Repair("sessions", f"{queue}:1")


def given_up(**options):
    async def arrange(hotel):
        await hotel.deliver(REFUSED, "m", "stays", session_id="1")
        await hotel.cli.json("sessions", "repair", "stays:1", "--without", "m", *WHY)
        name = await dead_letter(hotel, "stays", reason="TTLExpiredException", session_id="1")
        return Repair("dead-letters", name, options)

    return arrange


def given_up_in_a_batch(section):
    """The other event has been processed or, for a repair of the session, is still awaited."""

    async def arrange(hotel):
        events = [("e0", {"room": "1", "fault": "Refused"}), ("e1", {"room": "1"})]
        await block(hotel, batch_of(**dict(events if section == "sessions" else reversed(events))))
        await hotel.cli("sessions", "repair", "stays:1", "--without", "e0", *WHY)
        return Repair(section, "stays:1")

    return arrange


async def given_up_and_awaited_again(hotel):
    await given_up()(hotel)
    await hotel.deliver(REFUSED, "m", "stays", session_id="1")
    return Repair("dead-letters", "stays:1")


def subscribed(topic, **options):
    async def arrange(hotel):
        properties = {"region": "eu", "priority": 2}
        return Repair(
            "dead-letters", await dead_letter(hotel, f"{topic}/s", application_properties=properties), options
        )

    return arrange


async def session_with_a_rule(hotel):
    await hotel.deliver(REFUSED, "m", "lined/s", source="lined", session_id="1")
    await dead_letter(hotel, "lined/s", session_id="1")
    return Repair("sessions", "lined/s:1")


def left_behind(to):
    async def arrange(hotel):
        return Repair("dead-letters", await dead_letter(hotel, "retired"), {"to": to})

    return arrange


async def older_version_in_a_session(hotel):
    return await block(hotel, ServiceBusMessage(REFUSED, message_id="m"), queue="serial")


def rejected_in(queue, **fields):
    async def arrange(hotel):
        return Repair("dead-letters", await dead_letter(hotel, queue, **fields))

    return arrange


async def version_from_the_time_in_a_session(hotel):
    await hotel.deliver(REFUSED, "m", "clocked", session_id="1", enqueued_at=datetime.now(UTC))
    await dead_letter(hotel, "clocked", session_id="1")
    return Repair("sessions", "clocked:1")


async def state_from_the_time(hotel):
    return Repair("parked", await park(hotel, hub_event("prices")))


async def ignored_in_a_session(hotel):
    """Its type was unknown when it was rejected."""
    await hotel.deliver(REFUSED, "m", "typed", session_id="1", subject="Unknown")
    await dead_letter(hotel, "typed", reason="Malformed", session_id="1", subject="Ping")
    return Repair("sessions", "typed:1")


NOTE, SKIPPED, SAFE = "a note", "skipped", "safe"
CASES = {
    "a correction with the claimed id": (charged(body=booking("1")), SKIPPED, AGAIN),
    "a new id": (charged(new_id="n"), RiskKind.REPEATED_CALL, AGAIN),
    "a new partition": (charged(body=booking("2")), RiskKind.REPEATED_CALL, AGAIN),
    "a call in doubt": (charged(booking("1", fault="Uncertain"), new_id="n"), RiskKind.REPEATED_CALL, AGAIN),
    "a declined call": (charged(booking("1", fault="Declined"), new_id="n"), SAFE, ""),
    "a closed call": (charged(is_closed=True, new_id="n"), SAFE, ""),
    "a successor": (charged_by_a_removed_consumer, RiskKind.REPEATED_CALL, AGAIN),
    "a parked event": (charged_event, RiskKind.REPEATED_CALL, AGAIN),
    "a webhook": (charged_webhook, RiskKind.REPEATED_CALL, AGAIN),
    "a parked once message": (crashed_once_function, RiskKind.REPEATED_CALL, "Under another key, it runs again"),
    "a finished poison message": (poisoned("labels-poison"), NOTE, "the function does not run again"),
    "an edited poison message": (poisoned("labels-poison", body=booking("2")), SKIPPED, "would run again"),
    "a poison message without a key": (poisoned("scans-poison"), RiskKind.DUPLICATE, "gets a new id"),
    "given up": (given_up(), RiskKind.DROPPED_COPY, "has given up this message"),
    "given up and edited": (given_up(new_id="n"), RiskKind.DROPPED_COPY, "has given up this message"),
    "given up and awaited again": (given_up_and_awaited_again, SAFE, ""),
    "given up in a batch": (given_up_in_a_batch("dead-letters"), NOTE, "has given up an event"),
    "given up in a repaired batch": (given_up_in_a_batch("sessions"), NOTE, "has given up an event"),
    "a rule on an edited text": (
        subscribed("regions", properties="region=us"),
        RiskKind.DROPPED_COPY,
        "differs in region,",
    ),
    "a rule on an edited number": (
        subscribed("numbers", properties="priority=3"),
        RiskKind.DROPPED_COPY,
        "differs in priority,",
    ),
    "a rule on another value": (subscribed("regions", properties="priority=3"), SAFE, ""),
    "a rule on the id": (subscribed("ids"), RiskKind.DROPPED_COPY, "differs in sys.MessageId,"),
    "a rule in a session": (session_with_a_rule, RiskKind.DROPPED_COPY, "differs in sys.MessageId,"),
    "a successor that is not deployed": (left_behind("bookings"), NOTE, "Copies go to bookings. They wait"),
    "a successor's rules": (left_behind("regions/s"), NOTE, "rules do not select"),
    "an older version": (rejected_in("counted"), NOTE, "drops a copy as stale"),
    "an older version in a session": (older_version_in_a_session, NOTE, "drops a copy as stale"),
    "an older version of a webhook": (older_webhook, NOTE, "drops a copy as stale"),
    "a key from the position": (rejected_in("numbered"), RiskKind.DUPLICATE, "gets another key,"),
    "a once key from the position": (rejected_in("tickets"), RiskKind.DUPLICATE, "may run under another key"),
    "a version from the time": (rejected_in("timed", subject="Booked"), RiskKind.OVERWRITE, OTHER_VERSION),
    "a version from the time in a session": (version_from_the_time_in_a_session, RiskKind.OVERWRITE, OTHER_VERSION),
    "a latest state from the time": (state_from_the_time, RiskKind.OVERWRITE, OTHER_VERSION),
    "an ignored type in a session": (ignored_in_a_session, NOTE, "Its type is ignored"),
}
RISKS = ("made again", "given up", "may drop", "Warning", "ccept the risk")
REASSURANCES = ("drops a copy as stale", "unless a newer version")


@pytest.fixture(autouse=True)
async def services(hotel, azurite, monkeypatch):
    """Add the hubs and the Storage queues. No app reads the copies, so a repair of a session does not wait for it."""
    monkeypatch.setattr(session_repair, "_MAX_STALL", 0)
    monkeypatch.setenv(STORAGE, azurite)
    names = ("labels", "labels-poison", "scans", "scans-poison")
    hub = {"partitionCount": 1, "messageRetention": "P1D"}
    async with (
        EventHubs.serving({"eventHubs": dict.fromkeys(("doors", "gates", "prices"), hub)}) as hubs,
        QueueServiceClient.from_connection_string(azurite, api_version=API_VERSION) as queues,
    ):
        hotel.cli.settings["EventHubConnection"] = hubs.connection_string
        for name in names:
            await queues.create_queue(name)
        services = Services.of(app, Target("the test", hotel.cli.settings))
        yield services
        await services.close()
        for name in names:
            await queues.delete_queue(name)
    if app._runner:
        await asyncio.to_thread(app._runner.close)
        app._runner = None


async def resubmissions(hotel):
    return [action for action in await find_actions(hotel.services) if action.action == "Resubmitted"]


async def assert_told(hotel, outputs, kind, text):
    for output in outputs:
        assert text in " ".join(output.split())
        assert kind != SAFE or not any(risk in output for risk in RISKS)
        assert text != OTHER_VERSION or not any(claim in output for claim in REASSURANCES)

    sent = await resubmissions(hotel)
    assert len(sent) == (kind != SKIPPED)
    assert not isinstance(kind, RiskKind) or (sent[0].originals_key and kind in sent[0].parameters["accepted_risks"])


@pytest.mark.parametrize(("arrange", "kind", "text"), CASES.values(), ids=CASES)
async def test_a_risky_message_is_skipped_until_its_kind_of_risk_is_accepted(hotel, tmp_path, arrange, kind, text):
    repair = await arrange(hotel)
    words = repair.words(tmp_path)
    if isinstance(kind, RiskKind):
        for options in (["--dry-run"], [*WHY, "--accept-risk", RiskKind.WRONG_ITEM]):
            [skipped] = (await hotel.cli.json(*words, *options, code=1))["results"]
            assert (skipped["risks"][0], f"--accept-risk {kind}" in str(skipped)) == (kind, True)
        words += accepting(map(RiskKind, skipped["risks"]))

    preview = await hotel.cli(*words, "--dry-run")
    assert await resubmissions(hotel) == []

    result = await hotel.cli(*words, *WHY, "--json")
    assert preview.code == (kind == SKIPPED)
    assert result.code == (kind == SKIPPED or repair.section == "sessions")
    await assert_told(hotel, [preview.out, result.out], kind, text)


@pytest.mark.parametrize("case", [name for name in CASES if "poison" not in name])  # Those have no button.
async def test_the_console_skips_a_risky_message_until_its_checkbox_is_ticked(hotel, services, case):
    arrange, kind, text = CASES[case]
    repair = await arrange(hotel)
    path = f"/{repair.section}/{repair.action}"
    async with console_for(services) as console:
        pages = [await console.post(path, **repair.form())]
        assert ('name="accept"' in pages[0]) == isinstance(kind, RiskKind)
        if isinstance(kind, RiskKind):
            assert ('name="plan"' in pages[0], value_of("accept", pages[0])) == (False, kind)
            form = re.search(r'(?s)<form class="card".*?</form>', pages[0])[0]
            fields = {name: value_of(name, form) for name in re.findall(r'name="(\w+)"', form)}
            fields["accept"] = re.findall('name="accept" value="(.*?)"', form)
            pages = [await console.post(path, **fields)]

        if kind != SKIPPED:
            pages.append(await console.confirm(pages[0]))
        while "Result:" not in pages[-1] and kind != SKIPPED:
            await asyncio.sleep(0.1)
            pages[-1] = await console.get(f"/do?plan={value_of('plan', pages[0])}")

    await assert_told(hotel, map(html.unescape, pages), kind, text)


@pytest.mark.parametrize(
    "case",
    [
        "a rule on the id",
        "a rule in a session",
        "a version from the time",
        "a latest state from the time",
        "a once key from the position",
    ],
)
async def test_status_offers_the_command_that_accepts_a_risk_but_never_first(hotel, case):
    arrange, kind, _ = CASES[case]
    await arrange(hotel)

    [group] = (await hotel.cli.json("status", code=1))["groups"]
    first, anyway, *_ = [choice["arguments"] for choice in choices(group["next_step"])]

    assert anyway == [*first[:-2], "--accept-risk", kind, *first[-2:]]
    await hotel.cli(*with_reason(anyway))
    assert len(await resubmissions(hotel)) == 1


async def test_a_session_gets_no_copy_behind_one_that_is_skipped(hotel):
    for id in ("m1", "m2"):
        await hotel.deliver(REFUSED, id, "clocked", session_id="1", enqueued_at=datetime.now(UTC))
        await dead_letter(hotel, "clocked", session_id="1", message_id=id)

    assert (await hotel.cli.json("dead-letters", "resubmit", "--all", *WHY, code=1))["counts"] == {"skipped": 2}
    assert hotel.counts("clocked") == (0, 2)


async def test_a_new_id_for_a_message_that_was_applied_is_a_risk_unless_it_had_reused_an_id(hotel):
    await hotel.deliver(booking("1"), "m")
    applied = await dead_letter(hotel, "bookings", booking("1"))
    await hotel.deliver(booking("2"), "other")
    reused = await dead_letter(hotel, "bookings", booking("2", fault="Refused"), message_id="other")

    [skipped] = (await hotel.cli.json("dead-letters", "resubmit", applied, "--new-id", "n1", *WHY, code=1))["results"]
    [sent] = (await hotel.cli.json("dead-letters", "resubmit", reused, "--new-id", "n2", *WHY))["results"]

    assert (skipped["risks"], sent["risks"]) == (["duplicate"], [])


@pytest.mark.parametrize("action", ["resubmit", "discard"])
@pytest.mark.usefixtures("leases_ended")
async def test_the_call_of_a_given_up_message_stays_listed_after_its_dead_letter_is_gone(hotel, action):
    """A copy was still queued when the message was given up. The operator then records that its call happened."""
    in_doubt = booking("1", fault="Uncertain")
    await block(hotel, ServiceBusMessage(in_doubt, message_id="m"))
    await hotel.cli.json("sessions", "repair", "stays:1", "--without", "m", *WHY)
    name = await dead_letter(hotel, "stays", in_doubt, "Uncertain", session_id="1")
    [call] = (await hotel.cli.json("effects", "list", code=1))["items"]
    await hotel.cli.json("effects", "resolve", call["name"], "charge", "--done", '{"chargeId": "ch-1"}', *WHY)

    async with working(hotel, "stays"):
        await hotel.cli.json("dead-letters", action, name, "--accept-risk", "dropped-copy", *WHY)
    [listed] = (await hotel.cli.json("effects", "list", code=1))["items"]
    assert [each["result"] for each in listed["calls"]] == [{"chargeId": "ch-1"}]
    assert await hotel.nights("1") == 0


@pytest.mark.parametrize(
    ("queue", "subject", "is_warned"),
    [("gapless", None, True), ("serial", None, False), ("mixed", "Booked", True), ("mixed", "Noted", False)],
)
async def test_giving_up_a_strict_version_is_a_risk(hotel, queue, subject, is_warned):
    session = (await block(hotel, ServiceBusMessage(REFUSED, message_id="m", subject=subject), queue=queue)).name
    assert "strict versions" not in (await hotel.cli("sessions", "repair", session, "--dry-run")).out
    assert (LEAVES_VERSION_MISSING in str(await hotel.cli.json("status", code=1))) == is_warned

    give_up = ("sessions", "repair", session, "--without", "m")
    for options in (["--dry-run"], WHY):
        ran = await hotel.cli(*give_up, *options)
        assert (ran.code, "--accept-risk missing-version" in ran.out) == (is_warned, is_warned)
    assert hotel.counts(queue) == (0, is_warned)

    if is_warned:
        await hotel.cli.json(*give_up, "--accept-risk", "missing-version", *WHY)
        assert hotel.counts(queue) == (0, 0)


@pytest.mark.parametrize(("subject", "is_strict"), [("Booked", True), ("Noted", False)])
async def test_the_advice_to_discard_a_strict_version_says_how_later_ones_run(hotel, subject, is_strict):
    await dead_letter(hotel, "ordered", reason="AlreadyExists", subject=subject)

    [group] = (await hotel.cli.json("status", code=1))["groups"]

    discarding = group["next_step"]["otherwise"]
    assert (discarding["arguments"][1], LEAVES_VERSION_MISSING in discarding["advice"]) == ("discard", is_strict)


@pytest.mark.parametrize(("subject", "is_noted"), [("Booked", True), ("Noted", False)])
async def test_a_copy_may_be_stale_only_if_its_own_handler_has_versions(hotel, subject, is_noted):
    session = (await block(hotel, ServiceBusMessage(REFUSED, message_id="m", subject=subject), queue="mixed")).name

    for command in (["sessions", "repair", session], ["dead-letters", "resubmit", "--all"]):
        ran = await hotel.cli(*command, "--dry-run")
        assert (ran.code, "drops a copy as stale" in ran.out) == (0, is_noted)


async def test_only_the_handler_that_reads_the_brokers_time_is_warned_of_and_nothing_reassures_beside_it(hotel):
    counted, booked = [
        await dead_letter(hotel, "timed", subject=kind, message_id=kind) for kind in ("Counted", "Booked")
    ]

    alone = await hotel.cli.json("dead-letters", "resubmit", counted, "--dry-run")
    assert (alone["warnings"], "drops a copy as stale" in " ".join(alone["notes"])) == ([], True)

    both = await hotel.cli.json("dead-letters", "resubmit", counted, booked, "--dry-run", "--accept-risk", "overwrite")
    assert [result["risks"] for result in both["results"]] == [[], ["overwrite"]]
    assert "drops a copy as stale" not in " ".join(both["notes"])


async def test_an_event_is_warned_of_only_if_its_partition_reads_a_system_property_that_its_copy_cannot_keep(hotel):
    positions = {
        "x-opt-sequence-number": 41,
        "SequenceNumber": 41,
        "Offset": 0,
        "x-opt-offset": "0",
        "OffsetString": "1:0",
    }
    times = {"x-opt-enqueued-time": "2026-01-31T12:00:00+00:00", "EnqueuedTimeUtc": "2026-01-31T12:00:00"}
    envelope = {"message-id": "m5", "subject": "Outer", "content-type": "application/cloudevents+json"}
    lost = positions | times | envelope
    kept = {
        "x-opt-kafka-key": "dGlsbC00",
        "iothub-connection-device-id": "d1",
        "correlation-id": "c1",
        "PartitionKey": "p",
    }
    for name in lost | kept:
        fields = {"meaning": ("Opened", ""), "properties": {"reads": name}, "system_properties": lost | kept}
        await hotel.services.runtime.parking.park(hub_event("gates", message_id=name, **fields))

    ids = {each["name"]: each["message_id"] for each in (await hotel.cli.json("parked", "list"))["messages"]}
    results = (await hotel.cli.json("parked", "resubmit", "--all", "--dry-run", code=1))["results"]
    assert {ids[each["name"]] for each in results if "gets another partition," in each["detail"]} == lost.keys()


@pytest.mark.parametrize(
    ("bytes_left", "preview", "outcome"), [(0, "skipped", "skipped"), (350, "resubmitted", "failed again")]
)
async def test_a_copy_that_outgrows_its_hub_stays_parked_and_the_others_are_sent(hotel, bytes_left, preview, outcome):
    """A dry run does not count the bytes that encode the properties."""
    key = "k" * (MAX_PUBLICATION_SIZE - bytes_left)
    numbers = {f"n{number}": number for number in range(30)}
    large = {"message_id": "large", "system_properties": {"x-opt-kafka-key": key}, "properties": numbers}
    for number, fields in enumerate([{"message_id": "before"}, large, {"message_id": "after"}]):
        await hotel.services.runtime.parking.park(hub_event("doors", sequence_number=number, **fields))

    for options, expected in ((["--dry-run"], preview), (WHY, outcome)):
        results = (await hotel.cli("parked", "resubmit", "--all", *options, "--json")).json["results"]
        assert [each["outcome"] for each in results] == ["resubmitted", expected, "resubmitted"]
    assert "the original's system properties" in results[1]["detail"]
    assert [each["message_id"] for each in (await hotel.cli.json("parked", "list"))["messages"]] == ["large"]


async def test_a_risk_is_not_lost_among_many_results(hotel, monkeypatch):
    monkeypatch.setattr("shared.cli.subcommands.failed_messages._DETAILED", 1)
    names = [await dead_letter(hotel, "ids/s", message_id=id) for id in ("m1", "m2")]
    ran = await hotel.cli("dead-letters", "resubmit", "--all", *WHY)
    assert f"Warning: {', '.join(names)}: The copy differs" in ran.out


async def test_a_missing_subscription_keeps_the_dead_letter(hotel, services, tmp_path):
    """Its topic exists, and would accept the copy."""
    repair = await left_behind("regions/s")(hotel)
    topology = {"queues": {"retired": {}}, "topics": {"regions": {}}}
    (file := tmp_path / "unprovisioned.json").write_text(json.dumps(topology))
    async with ServiceBus.serving(file) as bus:
        hotel.cli.settings["ServiceBusConnection"] = bus.connection_string
        unprovisioned = Services.of(app, Target("the test", hotel.cli.settings))
        await dead_letter(replace(hotel, services=unprovisioned), "retired")

        runs = [await hotel.cli(*repair.words(tmp_path), *options) for options in (["--dry-run"], WHY)]
        async with console_for(unprovisioned) as console:
            page = await console.post("/dead-letters/resubmit", 409, **repair.form())
        await unprovisioned.close()

        assert [ran.code for ran in runs] == [2, 2]
        assert all("regions/s was not found" in text for text in (page, *(ran.err for ran in runs)))
        assert bus.statistics()["queues"]["retired"]["dead_letter"] == 1


@pytest.mark.parametrize(("target", "questions"), [("azd", 1), ("named", 0), ("dev", 0)])
async def test_a_persons_answer_accepts_no_risk(hotel, tmp_path, target, questions):
    arrange, _, text = CASES["a new id"]
    repair = await arrange(hotel)
    file = select_azd_environment(tmp_path, hotel.cli.settings)
    if target == "dev":
        write_settings(tmp_path / DEV_SETTINGS, hotel.cli.settings, Pid=os.getpid())
    options = ["--settings", file] if target == "named" else []

    ran = await at_terminal(tmp_path, "--app", APP, *repair.words(tmp_path), *WHY, *options, answers="yy")
    assert (ran.code, ran.out.count("[y/N]"), text in ran.out) == (1, questions, True)
    assert await resubmissions(hotel) == []
