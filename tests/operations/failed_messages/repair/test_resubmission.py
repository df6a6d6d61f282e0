"""Tests how operators resubmit, edit and discard failed messages."""

import asyncio
from contextlib import aclosing
from datetime import timedelta
from types import SimpleNamespace
from unittest.mock import AsyncMock
from uuid import UUID

import pytest
from azure.servicebus import ServiceBusMessage
from azure.servicebus.aio import ServiceBusClient, ServiceBusReceiver
from azure.servicebus.amqp import AmqpAnnotatedMessage
from azure.servicebus.exceptions import MessageAlreadySettled, MessageLockLostError, ServiceBusError

from local.amqp import AmqpError
from local.service_bus import ServiceBus
from shared.app import Service
from shared.operations.audit.earlier_try import FINISHED_EARLIER
from shared.operations.audit.trail import Audit
from shared.operations.environment.services import Services
from shared.operations.environment.target import Target
from shared.operations.errors import InvalidRequest, ServiceUnavailable
from shared.operations.failed_messages.amqp_values import decoded
from shared.operations.failed_messages.model import Selection
from shared.operations.failed_messages.repair.resubmission import Resubmission
from shared.operations.failed_messages.sources import dead_letters
from shared.operations.failed_messages.sources.lock_errors import NotOpened
from shared.operations.failed_messages.sources.parked import ParkedEvents
from shared.transports.resubmission import MESSAGE_ID
from tests.operations.conftest import TIME_TO_LIVE
from tests.support.amqp_types import receive
from tests.support.hotel import app, booking
from tests.support.terminal import WHY


def outcomes(document):
    return [each["outcome"] for each in document["results"]]


async def test_all_broker_properties_are_kept(hotel):
    kept = dict.fromkeys(("to", "reply_to", "reply_to_session_id", "subject", "correlation_id", "partition_key"))
    kept = {name: f"my {name}" for name in kept} | {"content_type": "text/json", "time_to_live": timedelta(days=1)}
    properties = {"tenant": 7, "debug": "yes", "region": "west"}
    await hotel.dead_letter(ServiceBusMessage(booking("1"), message_id="m", application_properties=properties, **kept))
    edit = ("--property", "region=a=b", "--remove-property", "debug")
    await hotel.cli.json("dead-letters", "resubmit", "bookings:1", *edit, *WHY)
    [sent] = await hotel.queued()
    assert {name: getattr(sent, name) for name in kept} == kept
    assert [sent.application_properties.get(name.encode()) for name in (*properties, MESSAGE_ID)] == [
        7,
        None,
        b"a=b",
        b"m",
    ]


@pytest.mark.parametrize(
    ("value", "text"),
    [(2**63, str(2**63)), (UUID(int=7), str(UUID(int=7))), (b"\xff\x00", "FF00"), (b"12", "3132")],
    ids=["number", "uuid", "binary", "binary that is UTF-8"],
)
async def test_ids_that_are_not_text_are_shown_resubmitted_and_discarded(hotel, value, text):
    fields = {"message_id": value, "correlation_id": value}
    message = AmqpAnnotatedMessage(data_body=booking("1"), properties=fields)
    other = AmqpAnnotatedMessage(data_body=booking("2"), properties={"message_id": "m", "correlation_id": value})
    await hotel.dead_letter(message, other)

    await hotel.cli.json("dead-letters", "show", "bookings:1")
    assert outcomes(await hotel.cli.json("dead-letters", "resubmit", "bookings:1", *WHY)) == ["resubmitted"]
    assert outcomes(await hotel.cli.json("dead-letters", "discard", "bookings:2", *WHY)) == ["discarded"]

    sent = await receive(hotel.bus.amqp_port, "bookings")
    assert sent.properties_list()[5] == value  # The SDK would not tell a binary correlation id from text.
    assert decoded(sent.encoded_application_properties()[MESSAGE_ID]) == text


async def test_a_partitioned_queue_with_duplicate_detection_gets_every_copy(hotel):
    topology = hotel.services.topology.to_json()
    topology["queues"]["bookings"]["enablePartitioning"] = True
    async with ServiceBus.serving(topology) as hotel.bus:
        hotel.cli.settings["ServiceBusConnection"] = hotel.bus.connection_string
        client = ServiceBusClient.from_connection_string(hotel.bus.connection_string)
        async with client, client.get_queue_sender("bookings") as sender:
            for id in "abc":
                await sender.send_messages(ServiceBusMessage(booking(id), message_id=id))
        hotel.bus.advance(TIME_TO_LIVE.total_seconds() + 1)
        assert hotel.counts() == (0, 3)
        await hotel.cli.json("dead-letters", "resubmit", "--all", *WHY)
        assert hotel.counts() == (3, 0)


async def test_a_request_that_service_bus_does_not_allow_is_not_called_an_outage(hotel):
    with pytest.raises(InvalidRequest, match=r"Service Bus \(stays\) refused the request: .*doctor"):
        async with hotel.services.calling(Service.SERVICE_BUS, "stays"):
            await hotel.queued("stays")  # without the session that this queue requires


async def test_each_message_has_its_own_outcome(hotel):
    await hotel.deliver(booking("1"), "m0")
    bodies = (booking("1"), b"{", booking("2"))
    await hotel.dead_letter(*(ServiceBusMessage(body, message_id=f"m{n}") for n, body in enumerate(bodies)))
    for options, counts in ((["--dry-run"], (0, 3)), (WHY, (1, 1))):
        done = await hotel.cli.json("dead-letters", "resubmit", "--consumer", "bookings", *options, code=1)
        assert (outcomes(done), hotel.counts()) == (["already processed", "skipped", "resubmitted"], counts)


async def test_a_dry_run_finds_what_the_broker_would_refuse(hotel):
    await hotel.dead_letter(ServiceBusMessage(booking("1"), message_id="m"))
    ran = await hotel.cli("dead-letters", "resubmit", "bookings:1", "--partition-key", "k" * 129, "--dry-run")
    assert (ran.code, "The broker would refuse it" in ran.out) == (1, True)


async def test_a_dead_letter_whose_copy_is_too_large_is_named_and_kept(hotel, monkeypatch):
    small = ServiceBusMessage(booking("1"), message_id="small")
    large = ServiceBusMessage(booking("2").ljust(1900), message_id="large")
    await hotel.dead_letter(small, large)
    monkeypatch.setattr("local.service_bus.broker.MAX_MESSAGE_SIZE", 2000)

    ran = await hotel.cli("dead-letters", "resubmit", "--consumer", "bookings", *WHY)
    assert "The copy of bookings:2 is too large" in ran.err

    await hotel.cli.json("dead-letters", "discard", "bookings:2", *WHY)
    await hotel.cli.json("dead-letters", "resubmit", "--consumer", "bookings", *WHY)
    assert hotel.counts() == (1, 0)


async def test_a_new_id_that_the_consumer_would_ignore_is_refused(hotel):
    await hotel.dead_letter(ServiceBusMessage(booking("1"), message_id="m"), queue="agency")
    refused = await hotel.cli.json("dead-letters", "resubmit", "agency:1", "--new-id", "x", *WHY, code=2)
    assert refused["error"].endswith("`--property Reference=VALUE`.")
    assert hotel.counts("agency") == (0, 1)


async def test_discard_keeps_the_original_of_any_body(hotel, tmp_path):
    junk = ServiceBusMessage(b"\xff\x00junk", message_id="m", application_properties={"a": "b"}, reply_to="me")
    await hotel.dead_letter(junk, AmqpAnnotatedMessage(value_body={"room": "1"}), queue="retired")
    for options, left in ((["--dry-run"], 2), (WHY, 0)):
        done = await hotel.cli.json("dead-letters", "discard", "--consumer", "retired", *options)
        assert (outcomes(done), hotel.counts("retired")) == (["discarded"] * 2, (0, left))
    original = (await hotel.cli.json("audit", "show", "retired:1", "--save-body", tmp_path / "body"))["original"]
    assert (original["properties"], original["reply_to"]) == ({"a": "b"}, "me")
    assert (tmp_path / "body").read_bytes() == b"\xff\x00junk"
    assert '{"room": "1"}' in (await hotel.cli("audit", "show", "retired:2")).out


async def test_a_blocked_session_is_predicted_and_resubmitted_in_its_order(hotel):
    await hotel.deliver(booking("1", fault="Refused"), "first", "stays")
    await hotel.deliver(booking("1"), "second", "stays")
    messages = [ServiceBusMessage(booking("1"), message_id=id, session_id="1") for id in ("second", "first")]
    await hotel.dead_letter(*messages, queue="stays")
    early = await hotel.cli.json("dead-letters", "resubmit", "stays:1", "--dry-run", code=1)
    assert early["results"][0]["detail"].startswith("Blocked: its session waits for first")
    await hotel.cli.json("dead-letters", "resubmit", "--consumer", "stays", *WHY)
    sent = await hotel.queued("stays", session_id="1")
    assert [each.application_properties[MESSAGE_ID.encode()] for each in sent] == [b"first", b"second"]


async def test_a_webhook_event_that_fails_again_stays_parked(hotel):
    for room, fault in enumerate(("Refused", "Failed", "")):
        await hotel.park(booking(str(room), fault=fault), f"e{room}")
    done = await hotel.cli.json("parked", "resubmit", "--all", *WHY, code=1)
    assert (done["counts"], await hotel.nights("2")) == ({"failed again": 2, "resubmitted": 1}, 1)
    assert (await hotel.cli.json("parked", "list"))["count"] == 2
    audited = {each["message_id"]: each["outcome"] for each in (await hotel.cli.json("audit", "list"))["actions"]}
    assert audited == {"e0": "failed", "e1": "failed", "e2": "succeeded"}


async def test_an_interrupted_command_finishes_its_batch(hotel, monkeypatch):
    monkeypatch.setattr("shared.operations.failed_messages.sources.parked._BATCH", 1)
    for id in "ab":
        await hotel.park(booking("1"), id)
    source, results, write = ParkedEvents(hotel.services), [], hotel.services.write_row

    async def interrupted(table, row):
        if row["Outcome"] == "started":
            running.cancel()
        await write(table, row)

    monkeypatch.setattr(hotel.services, "write_row", interrupted)
    work = Resubmission(services=hotel.services, source=source, audit=Audit(hotel.services, "me", "why"))
    running = asyncio.create_task(work.run(await source.find(Selection()), results.append))
    with pytest.raises(asyncio.CancelledError):
        await running
    assert (len(results), await hotel.nights("1"), len(await source.find(Selection()))) == (1, 1, 1)


@pytest.mark.parametrize(
    ("last_page", "reached", "released"), [([3], [3], [1, 2, 3]), ([1, 2], None, [1, 2]), ([], [], [1, 2])]
)
async def test_expiring_locks_neither_hide_a_message_nor_cause_an_endless_wait(
    last_page, reached, released, monkeypatch
):
    pages, abandoned = [[1, 2], [1, 2], last_page], []

    class Receiver:
        async def receive_messages(self, number, max_wait_time):
            return [SimpleNamespace(sequence_number=each) for each in pages.pop(0)]

        async def abandon_message(self, message):
            abandoned.append(message.sequence_number)
            if message.sequence_number == 1:
                raise MessageLockLostError

        async def close(self): ...

    monkeypatch.setattr(dead_letters._Queue, "_connect", lambda _: Receiver())
    monkeypatch.setattr(dead_letters._Queue, "opened", lambda _, message: message.sequence_number)
    source = dead_letters.DeadLetters(Services.of(app, Target("none", {})))
    wanted = SimpleNamespace(name="bookings:3", consumer="bookings", body_bytes=10)
    async with aclosing(source.open([wanted], lock=True)) as batches:
        if reached is None:
            with pytest.raises(NotOpened, match=r"bookings:3 .* too far back .* lockDuration"):
                await anext(batches)
        else:
            assert [each async for batch in batches for each in batch] == reached
    assert sorted(abandoned) == released


def refused_by_the_broker():
    condition = SimpleNamespace(condition=b"amqp:not-allowed")
    return ServiceBusError("Not allowed.", error=condition)


@pytest.mark.parametrize(
    ("error", "is_locked", "is_disconnected"),
    [
        (ValueError("The receiver is closed."), True, True),
        (ServiceBusError("Its link is None."), True, True),
        (refused_by_the_broker(), True, False),
        (MessageAlreadySettled(action="complete"), True, False),
        (ValueError("A peeked message cannot be settled."), False, False),
    ],
    ids=["closed", "closed meanwhile", "refused", "settled", "peeked"],
)
async def test_a_failed_removal_is_a_lost_connection_only_if_the_receiver_was_closed(
    hotel, monkeypatch, error, is_locked, is_disconnected
):
    await hotel.dead_letter(ServiceBusMessage(booking("1"), message_id="m"))
    source = dead_letters.DeadLetters(hotel.services)
    monkeypatch.setattr(ServiceBusReceiver, "complete_message", AsyncMock(side_effect=error))

    async with aclosing(source.open(await source.find(Selection(consumer="bookings")), lock=is_locked)) as batches:
        [message] = await anext(batches)
        with pytest.raises((ServiceUnavailable, InvalidRequest, ValueError)) as raised:
            await message.remove("Discarded")

    assert isinstance(raised.value.__cause__, ConnectionAbortedError) == is_disconnected


async def test_a_full_queue_is_named_and_keeps_the_dead_letter(hotel, monkeypatch):
    def refuse(*_):
        raise AmqpError("amqp:resource-limit-exceeded", "The maximum entity size has been reached or exceeded.")

    await hotel.dead_letter(ServiceBusMessage(booking("1"), message_id="m"))
    monkeypatch.setattr("local.service_bus.queue.Queue.send", refuse)
    ran = await hotel.cli("dead-letters", "resubmit", "--all", *WHY)
    assert (ran.code, "is probably full" in ran.err, hotel.counts()) == (3, True, (0, 1))


async def test_named_dead_letters_are_found_however_far_apart_they_are(hotel):
    await hotel.dead_letter(*(ServiceBusMessage(booking("1"), message_id=f"m{n}") for n in range(5)))
    done = await hotel.cli.json("dead-letters", "discard", "bookings:1", "bookings:5", "--dry-run")
    assert [each["name"] for each in done["results"]] == ["bookings:1", "bookings:5"]


async def test_an_id_that_looks_like_a_name_in_a_missing_queue_selects_its_message(hotel):
    await hotel.dead_letter(ServiceBusMessage(booking("1"), message_id="order:7"))
    [result] = (await hotel.cli.json("dead-letters", "discard", "order:7", "--dry-run"))["results"]
    assert (result["name"], result["detail"]) == ("bookings:1", "The audit trail keeps a copy.")


async def test_a_missing_name_does_not_stop_the_others_and_is_the_only_error(hotel):
    await hotel.dead_letter(ServiceBusMessage(booking("1"), message_id="m"))

    alone = await hotel.cli("dead-letters", "resubmit", "bookings:9", "--new-id", "n", *WHY)
    assert (alone.code, "Not found: bookings:9" in alone.err, "0 are selected" in alone.err) == (2, True, False)

    both = await hotel.cli.json("dead-letters", "resubmit", "bookings:1", "bookings:9", *WHY, code=2)
    assert (outcomes(both), hotel.counts()) == (["resubmitted"], (1, 0))


async def test_a_repeated_edit_of_one_message_succeeds_and_sends_nothing(hotel):
    await hotel.dead_letter(ServiceBusMessage(booking("1"), message_id="m"))
    command = ("dead-letters", "resubmit", "bookings:1", "--new-id", "n", *WHY)
    await hotel.cli.json(*command)

    again = await hotel.cli.json(*command)

    assert (outcomes(again), again["notes"], hotel.counts()) == ([FINISHED_EARLIER], [], (1, 0))


async def test_messages_of_several_removed_consumers_go_to_a_successor_only_by_name(hotel):
    names = [await hotel.park(booking("1"), consumer, consumer) for consumer in ("kiosk", "lobby")]
    to_portal = ("--to", "portal", *WHY)

    assert "several consumers" in (await hotel.cli("parked", "resubmit", "--all", *to_portal)).err
    await hotel.cli.json("parked", "resubmit", *names, *to_portal)
    assert await hotel.nights("1") == 2
