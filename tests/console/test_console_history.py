"""The history keeps a message's failures after their repair, and finds the ids that other pages show."""

# Tests take the imported fixtures as arguments.
# ruff: noqa: F811

import re

import pytest
from azure.servicebus import ServiceBusMessage

from shared.idempotency import Create
from shared.operations.stuck_work import effects
from tests.operations.failed_messages.sources.test_reopened_events import post, resubmit_edited
from tests.support.console import console  # noqa: F401
from tests.support.hotel import booking
from tests.support.hotel_failures import reject
from tests.support.terminal import WHY


async def events_of(hotel, id):
    return (await hotel.cli.json("explain", id))["events"]


async def labels_of(hotel, id):
    return [event["what"] for event in await events_of(hotel, id)]


async def work(hotel, body, id):
    """Receive the resubmitted copy, and settle it as the function does."""
    async with hotel.services.service_bus().get_queue_receiver("bookings") as receiver:
        [received] = await receiver.receive_messages(1, 30)
        outcome = await hotel.deliver(body, id)
        if hasattr(outcome, "reason"):
            await receiver.dead_letter_message(received, outcome.reason.value, outcome.description)
        else:
            await receiver.complete_message(received)


async def test_each_rejection_comes_before_its_repair(hotel, console):
    body = booking("21", fault="Refused")
    await reject(hotel, body, "stay-5")
    await console.press("/dead-letters/resubmit")
    await work(hotel, body, "stay-5")
    await hotel.rooms.commit("21", [Create("fixed", {"id": "fixed"})])
    await console.press("/dead-letters/resubmit")
    await work(hotel, body, "stay-5")

    assert await labels_of(hotel, "stay-5") == ["dead-lettered", "Resubmitted"] * 2 + ["processed"]
    page = await console.get("/history?id=stay-5")
    assert "Refused: The room is not available." in page
    assert 'href="/dead-letters?' not in page


async def test_a_rejection_comes_after_its_call_and_before_the_resolution(hotel, console):
    body = booking("21", fault="Uncertain")
    await reject(hotel, body, "stay-5")
    await console.press("/effects/resolve", effect="charge", answer="done", result='{"chargeId": "ch-5"}')
    await console.press("/dead-letters/resubmit")
    await work(hotel, body, "stay-5")

    assert await labels_of(hotel, "stay-5") == ["effect charge", "dead-lettered", "resolve", "Resubmitted", "processed"]


async def test_a_parked_event_that_fails_again_shows_both_failures_once(hotel, console, tmp_path):
    await post(hotel)
    await resubmit_edited(hotel, tmp_path)
    await post(hotel)
    await console.press("/parked/discard")

    labels = [label for label in await labels_of(hotel, "1") if label != "processed"]

    assert labels == ["parked", "Resubmitted", "parked", "Discarded"]


async def test_a_dead_letter_that_is_gone_links_to_its_history(hotel, console):
    name = await reject(hotel, booking("21", nights="many"), "stay-5")
    await console.press("/dead-letters/discard")

    history = await console.follow(await console.get(f"/dead-letters/one?name={name}", 409), "Message history")

    assert re.findall('class="badge [^"]*">([^<]+)<', history) == ["dead-lettered", "Discarded"]


@pytest.mark.parametrize("length", [40, 8])
async def test_an_idempotency_key_finds_its_own_call_also_after_the_commit(hotel, length):
    for room in ("21", "22"):
        await hotel.deliver(booking(room, fault="Uncertain"), "stay-5")
    [item] = [each for each in await effects.find(hotel.services) if each.partition == "22"]
    key = item.calls[0]["idempotency_key"][:length]
    assert {event["partition"] for event in await events_of(hotel, key)} == {"22"}

    await hotel.cli.json("effects", "resolve", item.full_name, "charge", "--done", '{"chargeId": "ch-5"}', *WHY)
    await hotel.deliver(booking("22", fault="Uncertain"), "stay-5")
    assert (await labels_of(hotel, key))[-1] == "processed"


@pytest.mark.parametrize("id", ["broker-9", "booking-ref-4", "31"], ids=["message id", "identity", "partition"])
async def test_a_message_that_is_being_retried_is_found(hotel, id):
    bus = hotel.services.service_bus()
    properties = {"Reference": "booking-ref-4"}
    message = ServiceBusMessage(
        booking("31"), message_id="broker-9", partition_key="31", application_properties=properties
    )
    async with bus.get_queue_sender("agency") as sender, bus.get_queue_receiver("agency") as receiver:
        await sender.send_messages(message)
        await receiver.abandon_message(*await receiver.receive_messages(1, 30))
        await sender.send_messages(ServiceBusMessage(booking("32"), message_id="other", partition_key="32"))

    assert [(each["what"], each["message_id"]) for each in await events_of(hotel, id)] == [("waiting", "broker-9")]
