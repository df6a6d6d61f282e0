"""Tests orders and customers from queue to database: duplicates change nothing, and bad messages are dead-lettered."""

import asyncio
from datetime import timedelta

import pytest
from azure.servicebus import ServiceBusMessage

from tests.support.examples import place_order_body, register_customer_body

from .desk import WINDOW_SECONDS
from .orders import PROCESSED_ONCE, document_counts

pytestmark = pytest.mark.asyncio(loop_scope="session")


async def test_a_new_order_is_written_in_one_round_trip(desk):
    """The order, its lines, the marker and the outbox message are written in one request.

    Five more requests follow: one for the notification, two for the payment (before and after calling the provider),
    and two to mark the outbox messages as sent.
    """
    await desk.send("orders", place_order_body("A1", lines=3), "A1/placed")
    await desk.until_quiet()
    assert await desk.requests("orders", "A1") == ["Batch"] * 6
    found = await desk.documents("orders", "A1")
    assert found["order"][0]["total"] == "119.94"
    assert [len(found[kind]) for kind in ("order", "order-line")] == [1, 3]
    (marker,) = [each for each in found["marker"] if each["marker"]["consumer"] == "place_order"]
    assert marker["marker"]["result"] == {"orderId": "A1", "total": "119.94"}
    assert marker["ttl"] == timedelta(days=7 + 14 + 7).total_seconds()
    assert "ttl" not in found["order"][0]


async def test_broker_drops_a_copy_inside_the_detection_window(desk):
    before = (await desk.stack.service_bus.statistics())["orders"]
    for _ in range(2):
        await desk.send("orders", place_order_body("A2"), "A2/placed")
    await desk.until_quiet()
    after = (await desk.stack.service_bus.statistics())["orders"]
    assert after.dropped_as_duplicate - before.dropped_as_duplicate == 1
    assert after.deliveries - before.deliveries == 1
    assert await document_counts(desk, "A2") == PROCESSED_ONCE


async def test_marker_stops_a_copy_outside_the_detection_window(desk):
    """The worker is restarted first, to clear its cache, so that only the stored marker can detect the copy."""
    await desk.send("orders", place_order_body("A3"), "A3/placed")
    await desk.until_quiet()
    killed = await desk.kill_worker()
    await desk.host.wait_running(after=killed)
    await desk.resend("orders", place_order_body("A3"), "A3/placed")
    await desk.until_quiet()
    assert await document_counts(desk, "A3") == PROCESSED_ONCE
    assert await desk.dead_letters("orders", "A3/placed") == []


async def test_many_copies_at_once_have_one_effect(desk):
    """All four copies are in progress in one worker before any of them commits."""
    await desk.hold_commits("A4")
    for copy in range(4):
        await desk.resend("orders", place_order_body("A4"), "A4/placed")
        await desk.until_held("A4", copy + 1)
    await desk.release_all()
    await desk.until_quiet()
    assert await document_counts(desk, "A4") == PROCESSED_ONCE


async def test_reused_id_is_dead_lettered_with_both_fingerprints(desk):
    """The first order is unchanged, and the dead-letter description does not quote the body."""
    await desk.send("orders", place_order_body("A5"), "A5/placed")
    await desk.until_quiet()
    await desk.resend("orders", place_order_body("A5", lines=4), "A5/placed")
    await desk.until_quiet()
    (letter,) = await desk.dead_letters("orders", "A5/placed")
    assert letter.dead_letter_reason == "FingerprintMismatch"
    assert letter.dead_letter_error_description.count("json.v1:") == 2
    assert "sku" not in letter.dead_letter_error_description
    assert await document_counts(desk, "A5") == PROCESSED_ONCE


@pytest.mark.parametrize(
    ("body", "message_id", "reason"),
    [
        (b'{"orderId": "B1"', "B1/placed", "Malformed"),
        (b"\x1f\x8b\x08", "B2/placed", "Malformed"),
        (place_order_body("B3", lines=[]), "B3/placed", "Malformed"),
        (place_order_body("other"), "B4/placed", "IdentityMismatch"),
        (place_order_body("B5"), "B5", "IdentityMismatch"),
        (place_order_body("B6"), "00000000-0000-0000-0000-000000000000", "NoStableKey"),
        (place_order_body("B7"), "null", "NoStableKey"),
    ],
)
async def test_a_message_that_can_never_succeed_is_dead_lettered_at_once(desk, body, message_id, reason):
    """The dead-lettered message has a reason, a description and its original body. Nothing is written."""
    await desk.send("orders", body, message_id)
    await desk.until_quiet()
    (letter,) = await desk.dead_letters("orders", message_id)
    assert letter.dead_letter_reason == reason
    assert letter.dead_letter_error_description
    assert b"".join(letter.body) == body
    assert letter.delivery_count == 0
    assert await desk.documents("orders", message_id.partition("/")[0]) == {}


async def test_customer_document_serves_as_its_own_marker(desk):
    """An identical copy is a duplicate. Different content with the same id is dead-lettered."""
    await desk.send("customers", register_customer_body("C1"), "C1")
    await desk.until_quiet()
    await desk.resend("customers", register_customer_body("C1"), "C1")
    await desk.resend("customers", register_customer_body("C1", name="Grace Hopper"), "C1")
    await desk.until_quiet()
    found = await desk.documents("customers", "C1")
    assert [customer["name"] for customer in found.pop("customer")] == ["Ada Lovelace"]
    assert [len(outbox) for outbox in found.values()] == [1]
    assert [letter.dead_letter_reason for letter in await desk.dead_letters("customers", "C1")] == [
        "FingerprintMismatch"
    ]


async def test_a_burst_of_orders_and_copies_is_processed_once_each(desk):
    """Sixty orders are each sent three times, outside the duplicate detection window, and processed concurrently."""
    ids = [f"D{n}" for n in range(60)]
    for _ in range(3):
        await desk.stack.service_bus.advance_clock(WINDOW_SECONDS)
        bodies = {f"{id}/placed": place_order_body(id) for id in ids}
        await desk.senders["orders"].send_messages([ServiceBusMessage(b, message_id=m) for m, b in bodies.items()])
    await desk.until_quiet()
    assert await asyncio.gather(*(document_counts(desk, id) for id in ids)) == [PROCESSED_ONCE] * len(ids)
