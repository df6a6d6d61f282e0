"""What the commands do with a message whose version is too old to compare, or is a time in the far future."""

import json
from dataclasses import replace
from datetime import UTC, datetime, timedelta

import pytest
from azure.servicebus import ServiceBusMessage

from shared.idempotency import Create, Delete, Delivery, Refused
from shared.idempotency.config.effects import unaccounted
from shared.idempotency.errors import TooOldToCompare
from shared.idempotency.ordering.versions import FAR_FUTURE, TOO_OLD
from shared.operations.errors import Gaps
from shared.operations.failed_messages.causes import ended_as_stale
from shared.operations.status.report import status
from tests.support import hotel_sessions
from tests.support.consumers import changed_consumer
from tests.support.hotel_sessions import batch_of, next_step
from tests.support.terminal import WHY, choices, with_reason

APP = "tests.operations.versions_app:app"
SESSION_ID = "acme-savings"
ACCOUNT = {"tenant": "acme", "account": "savings"}
STRICT_QUEUES = pytest.mark.parametrize("queue", ["entries", "session-entries"])
TIMED_QUEUES = pytest.mark.parametrize("queue", ["addresses", "address-states", "session-addresses"])


def entry(id, number):
    return ServiceBusMessage(json.dumps(ACCOUNT | {"number": number}), message_id=id)


def address(street, *, days):
    at = datetime.now(UTC) + timedelta(days=days)
    return json.dumps(ACCOUNT | {"street": street, "at": at.isoformat()})


def working(hotel, queue):
    """Settle the queue's messages until it is empty."""
    has_sessions = hotel.services.consumers[queue].consumer.sessions
    return hotel_sessions.working(hotel, queue, sessions=[SESSION_ID if has_sessions else None])


async def deliver(hotel, queue, *messages):
    for message in messages:
        message.session_id = SESSION_ID
    async with working(hotel, queue), hotel.services.service_bus().get_queue_sender(queue) as sender:
        await sender.send_messages(list(messages))


async def book_forty(hotel, queue):
    bodies = {f"first-{number}": json.dumps(ACCOUNT | {"number": number}).encode() for number in range(1, 41)}
    deliveries = [
        Delivery(source=queue, message_id=id, body=body, session_id=SESSION_ID) for id, body in bodies.items()
    ]
    await hotel.services.consumers[queue].consumer.consume_all(deliveries)


async def stored(hotel, queue, id):
    return (await hotel.services.consumers[queue].consumer.store.read("acme", id)).body


def commands_of(step):
    return [choice["arguments"][1] for choice in choices(step)]


@STRICT_QUEUES
async def test_an_old_version_is_read_and_then_discarded(hotel, queue):
    await book_forty(hotel, queue)
    await deliver(hotel, queue, entry("second-1", 1), entry("first-41", 41))
    assert (await hotel.cli.json("sessions", "list"))["items"] == []
    assert TOO_OLD in json.dumps(await hotel.cli.json("explain", "second-1"))

    step = await next_step(hotel)
    assert commands_of(step) == ["show", "discard"]
    assert "keep waiting" not in step["otherwise"]["advice"]

    discarded = await hotel.cli(*with_reason(step["otherwise"]["arguments"]))
    assert (discarded.code, "keeps waiting" in discarded.out + discarded.err) == (0, False)
    assert (await hotel.cli.json("status"))["groups"] == []
    assert (await stored(hotel, queue, "ledger"))["numbers"] == list(range(1, 42))


@STRICT_QUEUES
async def test_a_resubmitted_old_version_comes_back_and_blocks_nothing(hotel, queue):
    await book_forty(hotel, queue)
    await deliver(hotel, queue, entry("second-1", 1))

    async with working(hotel, queue):
        resubmitted = await hotel.cli.json("dead-letters", "resubmit", "--message-id", "second-1", *WHY)
    await deliver(hotel, queue, entry("first-41", 41))

    assert "too old to compare" in " ".join(resubmitted["notes"])
    assert hotel.counts(queue) == (0, 1)
    assert (await stored(hotel, queue, "ledger"))["numbers"] == list(range(1, 42))


@pytest.mark.parametrize("later", [[], [42, 43]], ids=["it is the last", "others follow"])
async def test_a_repair_continues_behind_a_blocked_message_that_is_too_old(hotel, later):
    queue = "session-entries"
    store = hotel.services.consumers[queue].consumer.store
    await book_forty(hotel, queue)
    [etag] = await store.commit("acme", [Create("frozen", {"id": "frozen"})])
    await deliver(hotel, queue, entry("first-41", 41), entry("second-1", 1), *(entry(f"first-{n}", n) for n in later))
    await store.commit("acme", [Delete("frozen", etag)])

    repair = with_reason((await next_step(hotel))["arguments"])
    async with working(hotel, queue):
        repaired = await hotel.cli(*repair)

    assert (repaired.code, "The session is open." in repaired.out) == (0, True)
    assert (await stored(hotel, queue, "ledger"))["numbers"] == [*range(1, 42), *later]
    assert hotel.counts(queue) == (0, 1)
    assert commands_of(await next_step(hotel)) == ["show", "discard"]


async def test_a_batch_whose_other_events_are_processed_is_discarded(hotel):
    await book_forty(hotel, "entries")
    events = {f"event-{number}": ACCOUNT | {"number": number} for number in (1, 2, 41)}
    await deliver(hotel, "entries", batch_of(**events))

    assert commands_of(await next_step(hotel)) == ["show", "discard"]


@pytest.mark.parametrize(("cause", "is_overtaken"), [(TooOldToCompare("Too old."), True), (Refused(TOO_OLD), False)])
def test_a_message_that_became_too_old_after_its_call_counts_as_overtaken(cause, is_overtaken):
    refusal = unaccounted(["charge"], "the message then ended as Refused", cause)
    assert ended_as_stale(refusal.reason, refusal.description) is is_overtaken


async def test_a_replay_reports_an_old_version_and_no_blocked_session(hotel, tmp_path):
    queue = "session-entries"
    await book_forty(hotel, queue)
    common = {"sessionId": SESSION_ID, "enqueuedAt": datetime.now(UTC).isoformat()}
    lines = [
        common | {"messageId": id, "body": ACCOUNT | {"number": number}}
        for id, number in (("first-1", 1), ("second-1", 1), ("first-41", 41))
    ]
    (file := tmp_path / "entries.jsonl").write_text("".join(f"{json.dumps(line)}\n" for line in lines))

    report = await hotel.cli.json("replay", queue, file, "--journal", tmp_path / "journal", *WHY, code=1)

    assert (report["duplicates"], report["rejected"], report["processed"]) == (1, {"Refused": 1}, 1)
    assert report["blocked_sessions"] == []


@TIMED_QUEUES
async def test_a_time_from_a_wrong_clock_is_corrected(hotel, tmp_path, queue):
    await deliver(hotel, queue, ServiceBusMessage(address("Dam", days=3650), message_id="wrong"))
    assert FAR_FUTURE in json.dumps(await hotel.cli.json("explain", "wrong"))

    step = await next_step(hotel)
    assert "clock was wrong" in step["advice"]
    (corrected := tmp_path / "body").write_text(address("Dam", days=-1))
    async with working(hotel, queue):
        await hotel.cli.json(*(corrected if word == "FILE" else word for word in with_reason(step["arguments"])))

    assert (await stored(hotel, queue, "address"))["street"] == "Dam"
    assert (await hotel.cli.json("status"))["groups"] == []


@TIMED_QUEUES
async def test_a_time_from_a_wrong_clock_can_be_dropped(hotel, queue):
    await deliver(hotel, queue, ServiceBusMessage(address("Dam", days=3650), message_id="wrong"))

    *_, dropping = choices(await next_step(hotel))
    await hotel.cli.json(*with_reason(dropping["arguments"]))
    await deliver(hotel, queue, ServiceBusMessage(address("Spui", days=0), message_id="right"))

    assert (await stored(hotel, queue, "address"))["street"] == "Spui"
    assert hotel.counts(queue) == (0, 0)


async def test_a_state_in_the_far_future_is_not_resubmitted_unchanged(hotel):
    await deliver(hotel, "address-states", ServiceBusMessage(address("Dam", days=3650), message_id="wrong"))

    skipped = await hotel.cli("dead-letters", "resubmit", "--message-id", "wrong", *WHY)

    assert (skipped.code, "more than a day ahead" in skipped.out) == (1, True)
    assert hotel.counts("address-states") == (0, 1)


async def test_a_future_time_from_a_property_is_corrected_there(hotel):
    declared = hotel.services.consumers["addresses"]
    versions = replace(declared.consumer.versions, of=lambda delivery: delivery.properties["at"])
    hotel.services.consumers["addresses"] = replace(
        declared, consumer=changed_consumer(declared.consumer, versions=versions)
    )
    message = ServiceBusMessage(
        address("Dam", days=0), message_id="m", application_properties={"at": "2999-01-01T00:00Z"}
    )
    await deliver(hotel, "addresses", message)

    [group] = await status(hotel.services, Gaps())
    assert group.next_step.arguments[3:5] == ("--property", "at=VALUE")
