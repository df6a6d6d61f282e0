"""Tests that operators can read and resubmit application properties of every AMQP type, and undecodable messages."""

import html
import json
import re

import pytest
from azure.servicebus import ServiceBusSubQueue
from hypothesis import given
from hypothesis import strategies as st

from local.amqp import Section, encode_section
from local.amqp.values import Char, Symbol, Timestamp
from local.event_hubs import EventHubs
from local.host.listeners.dotnet_properties import application_properties
from shared.idempotency import Delivery, Reason
from shared.operations.failed_messages.amqp_values import decoded
from shared.transports.parking import ParkedEvent, Position
from tests.support.amqp_types import ENCODED, RECEIVED, UNDECODABLE, UNKNOWN_DESCRIBED, message, receive, send, typed
from tests.support.captured import captured
from tests.support.console import console  # noqa: F401
from tests.support.event_batches import Sent
from tests.support.hotel import booking
from tests.support.terminal import WHY

from ...conftest import TIME_TO_LIVE
from ...replay.test_capture import deliveries, read
from ..repair.test_resubmission import outcomes

EVERY_TYPE = message("m", ENCODED, booking("1"), annotations={Symbol("x-grade"): Char("A")})


async def dead_letter(hotel, *messages, queue="bookings"):
    await send(hotel.bus.amqp_port, queue, *messages)
    hotel.bus.advance(TIME_TO_LIVE.total_seconds() + 1)


async def next_copy(hotel, names):
    """Return the encoded values of the named properties in the next message of the queue."""
    properties = (await receive(hotel.bus.amqp_port, "bookings")).encoded_application_properties()
    return {name: properties.get(name) for name in names}


async def test_the_commands_and_the_console_show_what_a_handler_receives(hotel, console):  # noqa: F811
    await dead_letter(hotel, EVERY_TYPE)
    shown = await hotel.cli.json("dead-letters", "show", "bookings:1", "--properties")
    assert typed(shown["properties"]) == typed(RECEIVED)
    text = (await hotel.cli("dead-letters", "show", "bookings:1", "--properties")).out
    page = html.unescape(await console.get("/dead-letters/one?name=bookings:1&headers=yes"))
    for name, value in RECEIVED.items():
        assert re.search(f"^property {re.escape(name)} *{re.escape(str(value))}$", text, re.MULTILINE), name
        assert f"<dt>{name}</dt><dd>{value}</dd>" in page
    assert "bookings:1" in (await hotel.cli("explain", "m")).out


async def test_a_waiting_message_is_shown_in_the_backlog(hotel, console):  # noqa: F811
    await send(hotel.bus.amqp_port, "bookings", EVERY_TYPE)
    assert ">m</a>" in await console.get("/queued?consumer=bookings")


async def test_copies_have_the_encoded_values_of_their_originals(hotel):
    sent = ENCODED | UNDECODABLE | {"unknown": UNKNOWN_DESCRIBED, "large": b"\xb0\x00\x00\x75\x30" + bytes(30_000)}
    await dead_letter(hotel, message("a", sent, booking("1")), message("b", ENCODED, booking("2")))
    done = await hotel.cli.json("dead-letters", "resubmit", "--consumer", "bookings", *WHY)
    assert (outcomes(done), hotel.counts()) == (["resubmitted"] * 2, (2, 0))
    assert [await next_copy(hotel, sent), await next_copy(hotel, ENCODED)] == [sent, ENCODED]


async def test_an_edit_changes_only_what_it_names_and_the_audit_trail_has_the_encoded_original(hotel, tmp_path):
    await dead_letter(hotel, EVERY_TYPE)
    (body := tmp_path / "body").write_bytes(booking("2"))
    edit = ("--body", body, "--property", "int=7", "--remove-property", "char")
    await hotel.cli.json("dead-letters", "resubmit", "bookings:1", *edit, *WHY)
    assert await next_copy(hotel, ENCODED) == ENCODED | {"int": b"\xa1\x017", "char": None}
    original = (await hotel.cli.json("audit", "show", "bookings:1"))["original"]
    assert typed(original["properties"]) == typed(RECEIVED)
    assert {name: bytes.fromhex(value) for name, value in original["encoded_properties"].items()} == ENCODED


async def test_a_message_identified_by_a_property_is_found_to_be_processed(hotel):
    names, key = ("Guid", "DateTimeOffset", "binary that is UTF-8"), {Symbol("x-opt-partition-key"): "1"}
    for name in names:
        await hotel.deliver(booking("1"), "m", "agency", properties={"Reference": RECEIVED[name]}, partition_key="1")
    messages = [message(name, {"Reference": ENCODED[name]}, booking("1"), annotations=key) for name in names]
    await dead_letter(hotel, *messages, queue="agency")
    done = await hotel.cli.json("dead-letters", "resubmit", "--consumer", "agency", "--dry-run")
    assert outcomes(done) == ["already processed"] * len(names)


async def test_undecodable_messages_are_reported_one_by_one_and_can_be_removed(hotel, tmp_path):
    never_expires = ["readable", *[None] * 7, Timestamp(2**63 - 1), Timestamp(1)]
    bad_fields = message("", {}, booking("1"), properties=encode_section(Section.PROPERTIES, ["m", *[None] * 20]))
    await dead_letter(
        hotel,
        message("body", ENCODED, encoded_body=b"\x00\x53\x77\x57\x00"),
        bad_fields,
        message("property", {"value": UNDECODABLE["unknown format code"]}, booking("1")),
        message("readable", {}, booking("1"), properties=encode_section(Section.PROPERTIES, never_expires)),
    )
    listed = (await hotel.cli.json("dead-letters", "list", "--consumer", "bookings"))["messages"]
    parts = [re.findall("^Its (.*) cannot be decoded", each["description"]) for each in listed]
    assert parts == [["body"], ["system properties"], ["property 'value'"], []]

    done = await hotel.cli.json("dead-letters", "resubmit", "--consumer", "bookings", *WHY, code=1)
    assert outcomes(done) == ["skipped", "skipped", "resubmitted", "resubmitted"]
    assert "replace the body: `--body FILE`" in done["results"][0]["detail"]
    assert "system properties cannot be decoded" in done["results"][1]["detail"]
    (body := tmp_path / "body").write_bytes(booking("2"))
    await hotel.cli.json("dead-letters", "resubmit", "bookings:1", "--body", body, *WHY)
    await hotel.cli.json("dead-letters", "discard", "bookings:2", *WHY)
    assert hotel.counts() == (3, 0)
    saved = (await hotel.cli.json("audit", "show", "bookings:2"))["original"]["encoded_message"]
    assert encode_section(Section.PROPERTIES, ["m", *[None] * 20]) in bytes.fromhex(saved)


async def test_other_sdk_clients_in_the_process_are_not_affected(hotel):
    await dead_letter(hotel, message("m", {"name": ENCODED["symbol"]}))
    await hotel.cli.json("dead-letters", "list", "--consumer", "bookings")
    [peeked] = await hotel.queued(sub_queue=ServiceBusSubQueue.DEAD_LETTER)
    assert (peeked.application_properties[b"name"], b"".join(peeked.body)) == (b"abc", b"{}")


async def test_a_parked_event_is_shown_and_received_again_with_the_same_values(hotel):
    delivery = Delivery(source="doors", message_id="m", body=booking("1"), properties=RECEIVED)
    position = Position(hub="doors", partition="0", sequence_number=0)
    event = ParkedEvent(
        consumer="doors/$Default", position=position, delivery=delivery, reason=Reason.REFUSED, description="No."
    )
    await hotel.services.runtime.parking.park(event)
    [parked] = (await hotel.cli.json("parked", "list"))["messages"]
    shown = await hotel.cli.json("parked", "show", parked["name"], "--properties")
    assert typed(shown["properties"]) == typed(RECEIVED)
    async with EventHubs.serving({"eventHubs": {"doors": {"partitionCount": 1, "messageRetention": "P1D"}}}) as hubs:
        hotel.cli.settings["EventHubConnection"] = hubs.connection_string
        await hotel.cli.json("parked", "resubmit", parked["name"], *WHY)
        received = application_properties(await receive(hubs.amqp_port, "doors/ConsumerGroups/$Default/Partitions/0"))
    assert typed({name: received[name] for name in RECEIVED}) == typed(RECEIVED)


def test_a_captured_event_has_the_properties_of_the_live_event():
    """Capture has only these types."""
    stored = {"long": -(2**63), "double": 2.0, "NaN": float("nan"), "string": "Zoë", "null": None}
    stored |= {"binary": b"\xff\x00", "binary that is UTF-8": b"abc"}
    [event] = deliveries(read(captured([Sent(properties=stored)])))
    assert typed(event.properties) == typed({name: RECEIVED[name] for name in stored})


@given(st.sampled_from([*ENCODED.values(), *UNDECODABLE.values()]), st.integers(0, 40), st.binary(max_size=4))
def test_a_corrupt_value_is_valid_json_or_raises_value_error(encoded, at, noise):
    try:
        value = decoded(encoded[:at] + noise + encoded[at + len(noise) :])
    except ValueError:
        return
    assert json.loads(json.dumps(value, allow_nan=False)) == value


def test_deep_nesting_is_undecodable():
    with pytest.raises(ValueError, match="nested too deeply"):
        decoded(b"\x00\x40" * 2_000 + b"\x40")
