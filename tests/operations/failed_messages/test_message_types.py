"""The operator commands follow a consumer's routing and its own key."""

import json
import shlex
from datetime import UTC, datetime

import pytest
from azure.servicebus import ServiceBusMessage
from pydantic import BaseModel

from shared.app import Adapters, IdempotentApp, Runtime
from shared.cli.subcommands.send_results import show_results
from shared.cli.terminal.invocation import Invocation
from shared.cli.terminal.output import Output
from shared.console.forms import edit_of
from shared.idempotency import (
    ApplicationProperty,
    BodyField,
    Delivery,
    Header,
    Ignored,
    Reason,
    Replace,
    UnitOfWork,
    Versions,
)
from shared.idempotency.outbox.stored_messages import Unsent
from shared.operations.commands import Action, Command, Part
from shared.operations.dev.deliveries import DevDeliveries
from shared.operations.failed_messages.identification import deliveries_of
from shared.operations.failed_messages.remedies.content import remedy_for_content, remedy_for_version
from shared.stores.memory import MemoryStore
from shared.transports.parking import ParkedEvent, Position
from tests.support.terminal import WHY, choices, with_reason

APP = f"{__name__}:app"
app = IdempotentApp(database="greenhouse")
beds = app.container("beds", partition_key="/bedId")
readings = app.queue("readings")
IN_BEDS = {"container": beds, "partition": "bed_id"}
JOB = {"bed_id": "b1"}
BODY = json.dumps(JOB)


class Job(BaseModel):
    bed_id: str


class Reading(Job):
    reading_id: str


@app.on_queue("jobs", subject="Watered", ignore=["Debug*"], **IN_BEDS)
async def watered(job: Job, work: UnitOfWork) -> None: ...


@app.on_queue("jobs", subject="Planted", **IN_BEDS)
async def planted(job: Job, work: UnitOfWork) -> None: ...


@app.on_queue("tagged", subject="Watered", subject_from=ApplicationProperty("Kind"), **IN_BEDS)
async def tagged(job: Job, work: UnitOfWork) -> None: ...


@app.on_queue("typed", subject="Watered", subject_from=BodyField("kind"), **IN_BEDS)
async def typed(job: Job, work: UnitOfWork) -> None: ...


@app.on_webhook("weather", subject="frost", subject_from=Header("X-Kind"), **IN_BEDS)
async def weather(job: Job, work: UnitOfWork) -> None: ...


@app.on_webhook("portal", subject="Watered", **IN_BEDS)
async def portal(job: Job, work: UnitOfWork) -> None: ...


@app.on_queue("uploads", publishes=[readings], container=beds, partition=lambda _: "uploads")
async def split(reading: Reading, work: UnitOfWork) -> None:
    work.publish(readings.message(reading))


@app.on_queue("readings", identity="reading_id", **IN_BEDS)
async def reading(reading: Reading, work: UnitOfWork) -> None: ...


def event(id, type):
    return {"specversion": "1.0", "id": id, "source": "/shed", "type": type, "data": JOB}


def grid_event(id, type):
    time = "2026-01-01T00:00:00Z"
    return {
        "id": id,
        "topic": "/x",
        "subject": "/a",
        "eventType": type,
        "eventTime": time,
        "dataVersion": "1",
        "data": JOB,
    }


async def malformed(hotel, queue="jobs", body=BODY, **fields):
    """Dead-letter a message with a description that says nothing, and return the step that `status` suggests."""
    bus = hotel.services.service_bus()
    async with bus.get_queue_sender(queue) as sender, bus.get_queue_receiver(queue) as receiver:
        await sender.send_messages(ServiceBusMessage(body, message_id="m", **fields))
        [received] = await receiver.receive_messages(1, 30)
        await receiver.dead_letter_message(received, "Malformed", "No.")
    return await suggested(hotel)


async def parked(hotel, consumer, description="No.", body=None, **fields):
    delivery = Delivery(source="/shed", message_id="e1", body=body or BODY.encode(), **fields)
    position = Position(hub=f"http/{consumer}", partition="webhook", sequence_number=0)
    await hotel.services.runtime.parking.park(
        ParkedEvent(
            consumer=consumer, position=position, delivery=delivery, reason=Reason.MALFORMED, description=description
        )
    )
    return await suggested(hotel)


async def suggested(hotel):
    [group] = (await hotel.cli.json("status", code=1))["groups"]
    return group["next_step"]


def command_of(step):
    _, action, _, *options, _, _ = step["arguments"]
    return " ".join([action, *options])


async def test_an_unknown_type_needs_a_handler_or_another_subject(hotel):
    step = await malformed(hotel, subject="Pruned")
    assert "Add a handler" in step["advice"]
    assert (command_of(step), command_of(step["otherwise"])) == ("resubmit", "resubmit --subject SUBJECT")


@pytest.mark.parametrize(("subject", "advice", "sent"), [("Planted", "accepts", 1), ("Debug1", "ignores", 0)])
async def test_a_type_that_the_app_now_takes_is_resubmitted_unchanged(hotel, subject, advice, sent):
    step = await malformed(hotel, subject=subject)
    assert advice in step["advice"]
    await hotel.cli.json(*with_reason(step["arguments"]))
    assert hotel.counts("jobs") == (sent, 0)


async def test_a_message_that_now_fails_for_another_cause_is_shown_with_that_cause(hotel):
    await malformed(hotel, subject="Planted", body="{}")
    for command in (["status"], ["dead-letters", "show", "jobs:1"]):
        assert "With this code, it is rejected as Malformed: bed_id" in (await hotel.cli(*command)).out


@pytest.mark.parametrize("stored", ["{}", "Event 2 of 3: {}", "{:.10}"], ids=["the same", "of a batch", "truncated"])
async def test_a_cause_that_still_applies_is_shown_as_it_is_stored(hotel, stored):
    delivery = Delivery(source="/shed", message_id="e1", body=b"{}", subject="Watered")
    rejected = await hotel.services.consumers["portal"].consumer.consume(delivery)
    await parked(hotel, "portal", stored.format(rejected.description), body=b"{}", subject="Watered")
    assert "With this code" not in (await hotel.cli("status")).out


async def test_the_system_properties_of_a_parked_event_are_shown_only_on_request(hotel):
    await parked(hotel, "portal", system_properties={"x-opt-kafka-key": "bm9ydGg="})
    assert "bm9ydGg=" not in (await hotel.cli("parked", "show", "e1")).out
    shown = (await hotel.cli("parked", "show", "e1", "--properties")).out
    assert "system property x-opt-kafka-key bm9ydGg=" in " ".join(shown.split())


BINARY = {f"cloudEvents:{name}": value for name, value in event("e1", "Pruned").items() if name != "data"}


@pytest.mark.parametrize(
    ("message", "command"),
    [
        ({"subject": "Planted", "body": "{}"}, "resubmit --body FILE"),
        ({"queue": "tagged"}, "resubmit --property Kind=VALUE"),
        ({"queue": "typed"}, "resubmit --body FILE"),
        ({"body": json.dumps(event("e1", "Pruned"))}, "resubmit --body FILE"),
        ({"application_properties": BINARY}, "resubmit --property cloudEvents:type=VALUE"),
    ],
)
async def test_the_advice_names_the_option_that_repairs_the_message(hotel, message, command):
    *_, correcting, discarding = choices(await malformed(hotel, **message))
    assert (command_of(correcting), command_of(discarding)) == (command, "discard")


def beside_another_handler(**others):
    """Return a consumer whose handler for `Watered` takes its id, partition and plain version from the body."""
    app = IdempotentApp(database="greenhouse")
    common = {"container": app.container("beds", partition_key="/bedId"), "partition": "bed_id"}
    versions = Versions("revision", entity="bed_id")

    async def handle(job: dict, work: UnitOfWork) -> None: ...

    app.on_queue("jobs", subject="Planted", **common | {"identity": None} | others)(handle)
    app.on_queue("jobs", subject="Watered", identity="job_id", versions=versions, **common)(handle)
    return Runtime(app, {}, Adapters(store=lambda _: MemoryStore("/bedId"))).consumers["jobs"]


def watering(**fields):
    return Delivery(source="jobs", message_id="m", subject="Watered", body=json.dumps(fields).encode())


def test_the_advice_to_have_a_message_sent_again_names_the_other_readers():
    declared = beside_another_handler(versions=Versions(lambda delivery: delivery.enqueued_at, entity="bed_id"))
    message = Delivery(source="jobs", message_id="m", subject="Planted", body=b'{"bed_id": "b1"}')

    advice = remedy_for_version(declared, message).advice
    assert advice.endswith("send it again. On a topic or hub, the other readers then get it again too.")


@pytest.mark.parametrize(
    ("reason", "message"),
    [
        (Reason.FINGERPRINT_MISMATCH, watering(bed_id="b1", job_id="j1")),
        (Reason.NO_STABLE_KEY, watering(bed_id="b1")),
        (Reason.NO_STABLE_KEY, watering(job_id="j1")),
    ],
    ids=["a reused id", "a missing id", "a missing partition"],
)
def test_the_advice_for_a_key_edits_only_what_the_messages_own_handler_reads(reason, message):
    step = remedy_for_content(beside_another_handler(), reason, message, None)
    assert step.command == Command(Action.RESUBMIT, edits=(Part.BODY,))


@pytest.mark.parametrize("strict", [False, True])
def test_the_advice_for_a_reused_version_ignores_another_handlers_versions(strict):
    declared = beside_another_handler(versions=Versions(ApplicationProperty("Revision"), "seed_id", strict))

    step = remedy_for_version(declared, watering(bed_id="b1", job_id="j1", revision=5))
    assert step.command == Command(Action.RESUBMIT, edits=(Part.BODY,))


async def test_a_message_without_its_type_header_is_discarded(hotel):
    assert command_of((await parked(hotel, "weather"))["otherwise"]) == "discard"


async def test_a_missing_subject_is_set_and_audited(hotel):
    arguments = with_reason((await malformed(hotel))["arguments"])
    assert "placeholder" in (await hotel.cli.json(*arguments, code=2))["error"]
    arguments[arguments.index("SUBJECT")] = "Planted"
    [result] = (await hotel.cli.json(*arguments))["results"]
    assert "+subject: Planted" in result["diff"]
    assert [each.subject for each in await hotel.queued("jobs")] == ["Planted"]
    assert ", edited" in (await hotel.cli("explain", "m")).out


async def test_the_subject_option_sets_the_type_of_a_parked_event(hotel):
    step = await parked(hotel, "portal", subject="Waterd", meaning=("Waterd", ""))
    assert command_of(step["otherwise"]) == "resubmit --subject SUBJECT"
    await hotel.cli.json(*step["arguments"][:3], "--subject", "Watered", *WHY)
    copy = {"source": "/shed", "subject": "Watered", "meaning": ("Watered", "")}
    assert type(await hotel.deliver(BODY.encode(), "e1", "portal", **copy)).__name__ == "Duplicate"


async def test_an_edit_to_an_ignored_type_leaves_the_message_in_place(hotel):
    await hotel.dead_letter(ServiceBusMessage(BODY, message_id="m"), queue="jobs")
    ran = await hotel.cli("dead-letters", "resubmit", "jobs:1", "--subject", "Debugged", *WHY)
    assert ("Check the edit" in ran.out, hotel.counts("jobs")) == (True, (0, 1))


def test_the_console_can_set_the_subject():
    assert edit_of({"subject": " Planted "}).subject == "Planted"


@pytest.mark.parametrize(
    ("queue", "content", "id"),
    [
        ("jobs", [grid_event("e0", "Debug"), grid_event("e1", "Watered")], "e1"),
        ("jobs", event("e1", "Watered"), "e1"),
        ("readings", JOB | {"reading_id": "r1"}, "r1"),
        ("uploads", JOB | {"reading_id": "r1"}, "m"),
    ],
)
async def test_send_suggests_an_id_that_explain_finds(hotel, tmp_path, queue, content, id):
    (file := tmp_path / "message.json").write_text(json.dumps(content))
    [line] = [
        each for each in (await hotel.cli("send", queue, file, "--id", "m")).out.splitlines() if "History" in each
    ]
    assert id in shlex.split(line)
    declared = hotel.services.consumers[queue]
    await declared.consumer.consume_all(
        deliveries_of(declared, Delivery(source=queue, message_id="m", body=file.read_bytes()))
    )
    assert "processed" in [each["what"] for each in (await hotel.cli.json("explain", id))["events"]]


async def test_send_names_each_event(tmp_path, capsys):
    (log := tmp_path / "log").touch()
    (file := tmp_path / "dev.json").write_text(json.dumps({"controls": {}, "deliverylog": str(log)}))
    dev, ended = DevDeliveries(file), {"event": "DeliveryEnded", "consumer": "jobs", "correlationId": "c"}
    records = [{"fields": ended | {"outcome": "processed", "messageId": id}} for id in ("e1", "m")]
    log.write_text("".join(json.dumps(each) + "\n" for each in records))

    async def sending():
        yield await dev.results("c", ["jobs"], 30)

    await show_results(Invocation("ops", Output()), sending(), "m")
    assert capsys.readouterr().out.splitlines() == [
        "Copy 1: processed (consumer jobs, event e1).",
        "Copy 1: processed (consumer jobs).",
    ]


async def test_explain_follows_a_consumers_own_key_or_says_that_it_cannot(hotel):
    body, store = json.dumps(JOB | {"reading_id": "r1"}).encode(), hotel.services.runtime.stores["beds"]
    await hotel.deliver(body, "m", "uploads")
    [outbox] = await hotel.services.queries("beds").with_prefix("outbox-", 10)
    await hotel.deliver(body, outbox.id.removeprefix("outbox-"), "readings")
    found = await hotel.cli.json("explain", "m")
    assert ("readings", "processed") in [(each["who"], each["what"]) for each in found["events"]]
    assert "whether readings" not in str(found["notes"])

    document = await store.read("uploads", outbox.id)
    sent = Unsent.read(document.whole, partition="uploads", etag=document.etag).sent(datetime.now(UTC))
    await store.commit("uploads", [Replace(outbox.id, sent, document.etag)])
    assert "Not checked: whether readings processed 1 of" in str((await hotel.cli.json("explain", "m"))["notes"])


async def test_explain_allows_for_an_ignored_message(hotel):
    delivery = Delivery(source="jobs", message_id="m", subject="Debugged", body=BODY.encode())
    assert isinstance(await hotel.services.consumers["jobs"].consumer.consume(delivery), Ignored)
    assert "was ignored" in (await hotel.cli("explain", "m")).out
