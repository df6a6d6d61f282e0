"""A repair reads each dead letter and list entry a bounded number of times, however many sessions are blocked."""

from collections import Counter
from itertools import product
from unittest.mock import patch

import pytest
from azure.servicebus import ServiceBusMessage
from azure.servicebus.aio import ServiceBusReceiver

from shared.operations.failed_messages.sources import dead_letters
from shared.operations.message_ids import NamedMessages
from shared.operations.stuck_work.sessions import blocked
from tests.support.hotel import booking
from tests.support.hotel_sessions import fix, working

ROOMS = [f"room-{number}" for number in range(12)]
STEPS = range(12)
LETTERS = len(ROOMS) * len(STEPS)


@pytest.fixture
def pages(monkeypatch):
    """The number of messages that each peek has returned."""
    sizes = []
    peek = ServiceBusReceiver.peek_messages

    async def counted(*arguments, **options):
        page = await peek(*arguments, **options)
        sizes.append(len(page))
        return page

    monkeypatch.setattr(ServiceBusReceiver, "peek_messages", counted)
    return sizes


async def preview_repair(hotel, order):
    """Block each room's session with messages in this order, and return what a repair would resubmit for each."""
    async with hotel.services.service_bus().get_queue_sender("stays") as sender:
        for room, step in order:
            body = booking(room, fault="" if step else "Refused")
            await sender.send_messages(ServiceBusMessage(body, message_id=f"{room}-{step}", session_id=room))
    async with working(hotel, "stays", sessions=ROOMS):
        pass
    for room in ROOMS:
        await fix(hotel, partition=room)

    report = await hotel.cli.json("sessions", "repair", *(f"stays:{room}" for room in ROOMS), "--dry-run")
    return [result["resubmitted"] for result in report["results"]]


async def test_interleaved_letters_are_not_read_again_for_each_letter(hotel, pages):
    in_turns = [(room, step) for step in STEPS for room in ROOMS]

    assert await preview_repair(hotel, in_turns) == [len(STEPS)] * len(ROOMS)
    assert sum(pages) <= 6 * LETTERS


async def test_dense_letters_are_read_with_one_request_for_each_session(hotel, pages):
    assert await preview_repair(hotel, product(ROOMS, STEPS)) == [len(STEPS)] * len(ROOMS)
    assert [size for size in pages if size] == [LETTERS, *[len(STEPS)] * len(ROOMS)]


async def test_a_long_repair_replaces_its_receiver_before_the_link_credit_runs_out(hotel, monkeypatch):
    monkeypatch.setattr(dead_letters, "_MAX_PEEKS_PER_RECEIVER", 3)
    peek = ServiceBusReceiver.peek_messages

    with patch.object(ServiceBusReceiver, "peek_messages", autospec=True, side_effect=peek) as peeks:
        resubmitted = await preview_repair(hotel, product(ROOMS, STEPS))

    by_receiver = Counter(call.args[0] for call in peeks.call_args_list)
    assert resubmitted == [len(STEPS)] * len(ROOMS)
    assert max(by_receiver.values()) == 3


async def test_a_message_id_is_not_compared_with_the_entries_of_other_sessions(hotel):
    for room in ROOMS:
        await hotel.deliver(booking(room, fault="Refused"), f"first-{room}", "stays", session_id=room)

    with patch.object(NamedMessages, "fits", autospec=True, side_effect=NamedMessages.fits) as fits:
        found = await blocked.by_names(hotel.services, [f"first-{room}" for room in ROOMS])

    assert [session.partition for session in found] == ROOMS
    assert fits.call_count <= len(ROOMS)
